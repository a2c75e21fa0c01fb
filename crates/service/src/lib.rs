//! The only way from a request to the store.
//!
//! Every request of a client, over any protocol, becomes a call of [`Service`] with a
//! [`RequestContext`]. It is authorized, admitted and executed, and a [`ServiceError`] says whether
//! it may have taken effect.
//!
//! | module | job |
//! |---|---|
//! | `service` | the operations, by subject |
//! | `pipeline` | the steps that every read and write passes |
//! | `auth` | passwords, tokens, and the permissions that each [`Access`] needs |
//! | `admission` | in-flight limits, memory, rates and fair queues ([`Protection`]) |
//! | `read`, `write` | range reads in slices; typed commands, read-only mode |
//! | `watch` | one hub that dispatches changes to every [`Watch`] and [`WatchSet`] |
//! | `lock` | the queues of locks, elections and semaphores, and who waits in them |
//! | `request_id` | idempotency keys for requests that take several writes, or none |
//! | `leader_contact` | whether watches and waiters at this node can still learn of changes |
//! | `audit` | the audit log, and the record of refused requests |
//! | [`request_limits`] | reading a body, and the limits that apply before it is decoded |
//!
//! Invariants: a handler reaches the store only through an operation or an [`Authorized`]; every
//! wait has a deadline and every queue a limit; a write that may still take effect is never
//! reported as refused. This crate knows no routes or sockets. Replication is the task of
//! `consensus`, the semantics of commands that of `kv`.
//!
//! Start reading at `service/kv.rs`, then at `pipeline.rs`.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "a test is no node"))]

mod admission;
mod audit;
mod auth;
mod context;
mod error;
mod leader_contact;
mod lock;
mod pipeline;
mod read;
mod request_id;
pub mod request_limits;
mod response;
mod service;
#[cfg(test)]
mod test_store;
mod units;
mod watch;
mod write;

pub use admission::{
    AdmissionPermit, FIXED_MEMORY_PERCENT,
    cost::RequestCost,
    limits::InFlightLimits,
    protection::{Protection, ProtectionError},
    request::MEMORY_SHED_PERCENT,
    stats::{AdmissionLoad, LimitCounts, QueueLoad},
};
pub use audit::{
    AUDIT_TARGET,
    refusals::{REFUSED_KIND, RefusalQuery, RefusedRequest},
};
pub use auth::{
    rules::Access,
    tokens::{JwtKey, TokenPolicy},
};
pub use context::{CertificateUser, ClientApi, Identity, Priority, RequestContext};
pub use error::{Denied, ServiceError, limit::Limit};
pub use leader_contact::LeaderContact;
pub use lock::{
    LockError, LockGrant, LockGuard, LockLease, LockName, LockRelease, LockRequest, LockState,
    LockWait, stats::LockStats,
};
pub use read::{
    PageBounds,
    history::HistoryReader,
    range_parts::{ChunkedRange, PairSize},
};
pub use request_id::RequestId;
pub use response::{
    Consistency, Freshness, ImportState, ReadResult, TxnResult, WriteResult, has_written,
};
pub use service::{
    Service, admin::AuditEntry, authorized::Authorized, large_txn::ChunkedTxnResult,
};
pub use units::{Unit, parse_duration, parse_size};
pub use watch::{
    CancelReason, Watch, WatchMessage, WatchRequest,
    registry::Watcher,
    revision::{EventEncoding, WatchEventBatch},
    set::{WatchSet, WatchSetMessage},
};
pub use write::read_only_mode::ReadOnlyConditions;

/// The smallest quota, from whatever source: it has room for one transaction of the largest size.
pub const QUOTA_BYTES_MIN: u64 = 16 * 1024 * 1024;
