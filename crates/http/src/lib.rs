//! The client port of a node: connections, routing, and the native API of the store.
//!
//! ```text
//! server --> dispatch --+--> store::keys             single keys
//!                       +--> mainstay_etcd           gRPC and its JSON gateway
//!                       +--> router --+--> store     listings, transactions, leases, watches
//!                                     +--> admin     administration, health, console
//! ```
//!
//! [`context`], [`Query`] and [`json`] parse requests strictly; [`answer`] and [`Problem`] format
//! answers, with the common headers from [`ResponseHeaders`]. `docs/http-api.md` specifies the API; its JSON
//! and its routes are defined in `mainstay_api`.
//!
//! Everything that a request to the store passes is here or in lower crates. This crate makes no
//! decisions about the store: it calls `mainstay_service`.
//!
//! Start reading at `dispatch.rs`.

pub mod answer;
mod body;
mod console;
pub mod context;
mod dispatch;
mod fast_path;
mod front;
pub mod json;
pub mod json_writer;
mod probes;
mod problem;
mod query;
mod request_body;
mod response_headers;
mod route;
mod router;
mod routes;
mod running_node;
mod server;
mod site_drain;
mod web_pages;

pub use body::Body;
pub use console::Console;
pub use fast_path::consistency;
pub use front::{Front, SMALL_BODY_BYTES_MAX};
pub use probes::Probes;
pub use problem::Problem;
pub use query::Query;
pub use request_body::RequestBody;
pub use response_headers::{ResponseHeaders, date};
pub use route::Route;
pub use router::{Answered, Asked, Router, Routes};
pub use routes::admin::router::router;
pub use running_node::{ArchiveAccess, RunningNode};
pub use server::{Server, connection::Connections, starting::answer_meanwhile};
pub use web_pages::WebPages;
