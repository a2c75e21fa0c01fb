//! The client port of a node: connections, the native API, probes and metrics.
//!
//! ```text
//! server --> dispatch --+--> mainstay_etcd       gRPC and its JSON gateway
//!                       +--> fast_path           /v1/kv/{key}
//!                       +--> axum --+--> routes  store, administration, health
//!                                   +--> Pages   of mainstay_console
//! ```
//!
//! axum is called as a tower service, so it owns no socket, task or clock. Handlers take the
//! extractors of `extract`, and fail with a `Problem`. The OpenAPI document follows from the
//! declarations in `routes` and the types of the handlers. `docs/reference/http-api.md` specifies the API;
//! its JSON is defined in `mainstay_api`.
//!
//! `route_layer` surrounds every handler: `misplaced_input` finds parameters in the wrong place, with
//! the help of `route_table`, `named_keys` finds keys that are not the intended ones, and `key_text` and
//! `heartbeat` change the form of a response on request.
//! `jobs` has the administrative work that takes long, and `members` asks the other members.
//!
//! `server` has the listener and the connections, `probe_listener` the separate port for probes.
//! `port_policy` says which listener serves what.
//! This crate makes no decisions about the store: it calls `mainstay_service`.
//!
//! Start reading at `dispatch.rs`, then `routes.rs`.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "a test is no node"))]

mod api_router;
mod body_reader;
mod boxed_handler;
mod conditions;
mod dispatch;
mod dry_run;
mod event_source;
mod extract;
mod fast_path;
mod heartbeat;
mod json_writer;
mod key_text;
mod large_json;
mod misplaced_input;
mod named_keys;
mod origin_policy;
mod port_policy;
mod probe_listener;
mod problem;
mod recent_commands;
mod request_body;
mod response;
mod response_body;
mod response_headers;
mod route_layer;
mod route_table;
mod routes;
mod server;
mod site_drain;
mod state;

pub use api_router::allowing;
pub use boxed_handler::BoxedHandler;
pub use dispatch::{Dispatcher, Pages, TrailingSlash};
pub use extract::{Admin, Context, Path, Query, RequestInfo, query::percent_decode};
pub use origin_policy::OriginPolicy;
pub use port_policy::PortPolicy;
pub use probe_listener::ProbeListener;
pub use problem::{ErrorResponse, unknown_route};
pub use server::{
    Server, connection::Connections, listener_kind::ListenerKind, starting::reject_while_starting,
};
pub use state::{AppState, SharedState};
