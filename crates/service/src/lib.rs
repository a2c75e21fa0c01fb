//! The only way from a request to the store.
//!
//! Every request of a client, over any protocol, becomes a call of [`Service`] with a
//! [`RequestContext`]. It is authorized, admitted and executed, and a [`ServiceError`] says whether
//! it may have taken effect.
//!
//! | module | job |
//! |---|---|
//! | `operations` | the methods of [`Service`], by subject: keys, leases, locks, watches, users, administration |
//! | `pipeline` | the steps that every read and write passes, and the commands that clients can write |
//! | `auth` | passwords, tokens, and the permissions that each [`Access`] needs |
//! | `accounts` | what each client sends and holds, its share of that, and the rates of its roles |
//! | `admission` | in-flight limits, memory, rates and fair queues ([`Protection`]) |
//! | `store_reader` | reads ranges, cold values and the history without holding the store's lock for long |
//! | `watch` | one hub that dispatches changes to every [`Watch`] and [`WatchSet`] |
//! | `request_id` | idempotency keys for requests that take several writes, or none |
//! | `leader_contact` | whether watches and waiters at this node can still learn of changes |
//! | `audit` | the audit log, and the record of refused requests |
//! | [`request_limits`] | reading a body, and the limits that apply before it is decoded |
//! | `context`, `response`, `error` | what an operation takes and returns |
//! | `units` | sizes and times in options and settings |
//!
//! Invariants: a handler reaches the store only through an operation or an [`Authorized`]; every
//! wait has a deadline and every queue a limit; a write that may still take effect is never
//! reported as refused. This crate knows no routes or sockets. Replication is the task of
//! `consensus`, the semantics of commands that of `kv`.
//!
//! Start reading at `operations/keys.rs`, then at `pipeline.rs`.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "a test is no node"))]

mod accounts;
mod admission;
mod audit;
mod auth;
mod context;
mod error;
mod leader_contact;
mod operations;
mod pipeline;
mod request_id;
pub mod request_limits;
mod response;
mod store_reader;
#[cfg(test)]
mod tests;
mod units;
mod watch;

pub use accounts::{
    Holding,
    activity::ClientLoad,
    connection::{COUNTED_RESPONSE_BYTES_MIN, Connection, Remote},
};
pub use admission::{
    AdmissionPermit, FIXED_MEMORY_PERCENT,
    limits::InFlightLimits,
    protection::{Protection, ProtectionError},
    request::{MEMORY_SHED_PERCENT, RequestCost},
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
pub use context::{CertificateUser, ClientApi, Identity, Priority, RequestContext, pauses_before};
pub use error::{Denied, ServiceError, limit::Limit};
pub use leader_contact::LeaderContact;
pub use operations::facts::ReadOnlyConditions;
pub use operations::locks::{
    request::{
        LockError, LockGrant, LockGuard, LockLease, LockName, LockRelease, LockRequest, LockState,
        LockWait,
    },
    stats::LockStats,
};
pub use operations::{
    Service,
    admin::AuditEntry,
    authorized::Authorized,
    keys::txn_bytes,
    large_txn::ChunkedTxnResult,
    usage::{ChangeSummary, PrefixSpace, SpaceReport},
};
pub use request_id::RequestId;
pub use response::{
    Consistency, Freshness, ImportState, ReadResult, TxnResult, WriteResult, has_written,
};
pub use store_reader::{
    PageBounds,
    history::HistoryReader,
    range_parts::{ChunkedRange, PairSize},
};
pub use units::{Unit, parse_duration, parse_size};
pub use watch::{
    CancelReason, Watch, WatchMessage, WatchRequest,
    registry::Watcher,
    revision::{EventEncoding, WatchEventBatch},
    set::{WatchSet, WatchSetMessage},
};

/// The smallest quota, from whatever source: it has room for one transaction of the largest size.
pub const QUOTA_BYTES_MIN: u64 = 16 * 1024 * 1024;
pub use store_reader::txn_plan::may_need_parts;
