//! The etcd v3 API.
//!
//! Existing etcd clients work unchanged: the gRPC services have etcd's semantics, its error texts,
//! and those of its quirks that clients rely on. Each service is a thin translation: it converts a
//! message to an operation of the store, calls `mainstay_service`, and converts the outcome back.
//! `docs/reference/etcd.md` lists all differences from etcd.
//!
//! | module | job |
//! |---|---|
//! | `api` | the entry point: tells gRPC from JSON, and takes the fast path if it can |
//! | `gateway` | the JSON gateway, a client of the gRPC services in the same process |
//! | `router` | finds the handler of a method, and counts calls |
//! | `grpc` | frames, deadlines, limits and streams, for all methods alike |
//! | `services` | the handlers, one module for each of etcd's services |
//! | `convert`, `error` | etcd's messages and errors to and from those of the store |
//! | `alarms` | the alarms that clients raise |
//!
//! Invariants: the API writes to the store only through [`mainstay_service::Service`]. Its one rule
//! of its own is that a client's alarm blocks writes through this API. Errors have the codes and
//! texts that etcd's clients recognise. The size of everything that a client sends is limited
//! before it is buffered.
//!
//! Start reading at [`EtcdApi`], then at `router/methods.rs` and `services/kv.rs`.

mod alarms;
mod api;
mod convert;
mod error;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod gateway;
mod grpc;
mod router;
mod services;
mod state;

pub use api::EtcdApi;
pub use grpc::fast_path::EtcdResponseBody;
pub use router::CallCounts;
pub use router::client_versions::ClientRequestCount;
pub use services::maintenance::{ETCD_VERSION, STORAGE_VERSION};
