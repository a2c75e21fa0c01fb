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

mod alarms;
mod api;
mod convert;
mod db_file;
mod error;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod gateway;
mod grpc;
mod router;
mod sabotage;
mod services;
mod state;
mod version;

pub use api::EtcdApi;
pub use db_file::reader::{
    SavedDatabase, SavedDatabaseError,
    users::{SavedRole, SavedUser, SavedUsers},
};
pub use grpc::fast_path::AnswerBody;
pub use mainstay_bbolt::Source as DatabaseSource;
pub use router::CallCounts;
pub use router::client_versions::ClientRequestCount;
pub use version::{ETCD_VERSION, STORAGE_VERSION};
