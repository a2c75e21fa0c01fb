//! The only way from a request to the store.
//!
//! Every request of a client, over any protocol, becomes a call of [`Door`] with a
//! [`RequestContext`]: identity, client address, deadline, priority, trace and idempotency. The
//! door validates the request, checks permissions ([`Access`]) and limits ([`Protection`]), and then
//! proposes the write, or waits for a read index and reads. A [`DoorError`] says whether the
//! operation may have taken effect. One [hub](Watch) reads the feed of changes for all
//! watches.
//!
//! Invariants: no operation bypasses the check of its [`Access`]; every wait has a deadline and every
//! queue a limit; a write that may still take effect is never reported as refused.
//! This crate knows no HTTP, JSON or sockets. Replication is the task of `consensus`, the semantics
//! of commands that of `kv`.
//!
//! Start reading at [`Door`].

mod admission;
mod audit;
mod auth;
mod context;
mod error;
mod pipeline;
mod read;
pub mod request_limits;
mod response;
mod sabotage;
mod service;
#[cfg(test)]
mod test_store;
mod watch;
mod write;

pub use admission::cost::RequestCost;
pub use admission::limits::Limits;
pub use admission::protection::{Protection, ProtectionError};
pub use admission::stats::LimitCounts;
pub use admission::{
    AdmissionPermit,
    load::{Compartment, Load},
};
pub use audit::AUDIT_TARGET;
pub use audit::refusals::{REFUSED_KIND, RefusalQuery, RefusedRequest};
pub use auth::rules::{Access, Denied};
pub use auth::tokens::{JwtKey, TokenPolicy};
pub use context::{CertificateUser, ClientApi, Identity, Priority, RequestContext};
pub use error::limit::Limit;
pub use error::{DoorError, MembersError, SnapshotError, TransferError};
pub use mainstay_consensus::{Span, StageTimes, WRITE_STAGES};
pub use read::PageBounds;
pub use read::history::HistoryReader;
pub use read::range_parts::{PairSize, RangeParts};
pub use read::txn_parts::{TxnParts, TxnPartsError};
pub use response::{Consistency, Freshness, ImportState, Read, TxnResult, Written};
pub use service::Door;
pub use service::admin::AuditEntry;
pub use watch::registry::Watcher;
pub use watch::{
    CancelReason, Watch, WatchMessage, WatchPosition, WatchRequest, revision::WatchedRevision,
};
pub use write::mode::WriteMode;

/// The smallest quota, from whatever source: it has room for one transaction of the largest size.
pub const QUOTA_BYTES_MIN: u64 = 16 * 1024 * 1024;
