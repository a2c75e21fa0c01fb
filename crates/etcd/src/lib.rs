//! The etcd v3 API.
//!
//! Existing etcd clients work unchanged: the gRPC services have etcd's semantics, its error texts,
//! and those of its quirks that clients rely on. Each service is a thin translation: it converts a
//! message to an operation of the store, calls `mainstay_service`, and converts the outcome back.
//! `docs/etcd-compatibility.md` lists all differences from etcd.
//!
//! ```text
//!   gRPC --> kv, lease, watch, cluster, maintenance, auth, lock, election, health --> Door
//!   JSON --> gateway --> the same
//! ```
//!
//! Invariants: this crate makes no decisions about the store and writes to it only through
//! [`mainstay_service::Door`]; errors have the codes and texts that etcd's clients recognise; the
//! size of everything that a client sends is limited before it is buffered.
//!
//! [`SavedDatabase`] reads snapshots that an etcd has written.
//!
//! Start reading at [`EtcdApi`], then at `methods` and `kv`.

mod alarm;
mod api;
mod arriving;
mod auth;
mod client_requests;
mod cluster;
mod context;
mod database;
mod deadline;
mod election;
mod error;
mod frames;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod gateway;
mod grpc;
mod health;
mod hot_calls;
mod key_hash;
mod key_range;
mod kv;
mod large_response;
mod leader_loss;
mod lease;
mod limits;
mod lock;
mod maintenance;
mod methods;
mod operations;
mod pair;
mod queue;
mod range_stream;
mod reply;
mod sabotage;
mod saved_database;
mod services;
mod shared;
mod snapshot_stream;
mod stop;
mod txn;
mod version;
mod watch_stream;
mod watchers;

pub use api::EtcdApi;
pub use client_requests::ClientRequestCount;
pub use hot_calls::AnswerBody;
pub use mainstay_bbolt::Source as DatabaseSource;
pub use saved_database::{
    SavedDatabase, SavedDatabaseError,
    users::{SavedRole, SavedUser, SavedUsers},
};
pub use services::CallCounts;
pub use version::{ETCD_VERSION, STORAGE_VERSION};
