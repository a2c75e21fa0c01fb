//! The client port of a node: connections, the native API, probes, metrics and the console.
//!
//! ```text
//! server --> dispatch --+--> mainstay_etcd       gRPC and its JSON gateway
//!                       +--> fast_path           /v1/kv/{key}
//!                       +--> axum --+--> routes  store, administration, health
//!                                   +--> console
//! ```
//!
//! axum is called as a tower service, so it owns no socket, task or clock. Handlers take the
//! extractors of `extract`, and fail with a `Problem`. The OpenAPI document follows from the
//! declarations in `routes` and the types of the handlers. `docs/reference/http-api.md` specifies the API;
//! its JSON is defined in `mainstay_api`.
//!
//! `server` has the listener and the connections, `probe_listener` the separate port for probes.
//! This crate makes no decisions about the store: it calls `mainstay_service`.
//!
//! Start reading at `dispatch.rs`, then `routes.rs`.

mod api_router;
mod body_reader;
mod console;
mod dispatch;
mod dry_run;
mod extract;
mod fast_path;
pub mod json_writer;
mod origin_policy;
mod probe_listener;
mod problem;
mod request_body;
mod response;
mod response_body;
mod response_headers;
mod routes;
mod server;
mod site_drain;
mod state;

pub use console::Console;
pub use dispatch::Dispatcher;
pub use origin_policy::OriginPolicy;
pub use probe_listener::ProbeListener;
pub use server::{Server, connection::Connections, starting::reject_while_starting};
pub use state::{AppState, ArchiveAccess, ClientPortState};
