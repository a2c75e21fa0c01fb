//! The client port of a node: connections, the native API, probes and metrics.
//!
//! ```text
//! server --> dispatch --+--> mainstay_etcd       gRPC and its JSON gateway
//!                       +--> fast_path           /v1/kv/{key}
//!                       +--> axum --+--> routes  store, administration, health
//!                                   +--> Pages   of mainstay_console
//! ```
//!
//! | Module | Job |
//! |---|---|
//! | `server` | listeners and connections, and the separate port for probes |
//! | `dispatch` | says which listener and origin may ask what, and picks the path of a request |
//! | `routes` | declares each route once, with a handler that parses, calls and responds |
//! | `router` | makes the axum router and the OpenAPI document of those declarations |
//! | `request` | strict extractors, and the checks for misplaced input and for retries |
//! | `key_writes` | puts and deletions of one key, for the fast path and for batches |
//! | `request_body` | reads a body within its limit |
//! | `response` | JSON, problem documents, common headers, and the forms that a request can ask for |
//!
//! axum is called as a tower service, so it owns no socket, task or clock. `docs/programs/http.md`
//! specifies the API; its JSON is defined in `mainstay_api`.
//! This crate makes no decisions about the store: it calls `mainstay_service` and `mainstay_admin`.
//!
//! Start reading at `dispatch.rs`, then `routes.rs`.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "a test is no node"))]

mod dispatch;
mod fast_path;
mod key_writes;
mod request;
mod request_body;
mod response;
mod route_table;
mod router;
mod routes;
mod server;
mod site_drain;
mod state;

pub use dispatch::origin_policy::OriginPolicy;
pub use dispatch::port_policy::PortPolicy;
pub use dispatch::{Dispatcher, Pages, TrailingSlash};
pub use request::{
    Admin, Context, Path, Query, RequestInfo, query::percent_decode, recent_commands::run_once,
};
pub use response::problem::{ErrorResponse, unknown_route};
pub use router::allowing;
pub use router::boxed_handler::BoxedHandler;
pub use server::probe_listener::ProbeListener;
pub use server::{
    Server, connection::Connections, listener_kind::ListenerKind, starting::reject_while_starting,
};
pub use state::{AppState, SharedState};
