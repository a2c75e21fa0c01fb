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

mod administration;
mod admission;
mod answer;
mod audit;
mod audit_log;
mod authorization;
mod change_reader;
mod context;
mod cost;
mod door;
mod entering;
mod entrance;
mod error;
mod fallback;
mod history;
mod keep_alive;
mod limit;
mod load;
mod passwords;
mod permissions;
mod protection;
mod range_parts;
mod range_tree;
mod read_only;
mod reads;
pub mod request_limits;
mod sabotage;
mod sampling;
mod sorted_read;
#[cfg(test)]
mod store_for_tests;
mod tally;
mod tokens;
mod txn_parts;
mod upkeep;
mod users;
mod validation;
mod watch;
mod watchers;
mod writes;

pub use administration::AuditEntry;
pub use admission::Limits;
pub use answer::{Consistency, Freshness, ImportState, Read, TxnAnswer, Written};
pub use audit::{REFUSED_KIND, RefusalQuery, RefusedRequest};
pub use audit_log::AUDIT_TARGET;
pub use authorization::{Access, Denied};
pub use context::{CertificateUser, Identity, Listener, Priority, RequestContext};
pub use cost::Cost;
pub use door::Door;
pub use entrance::{
    Pass,
    load::{Compartment, Load},
};
pub use error::{DoorError, MembersError, SnapshotError, TransferError};
pub use history::History;
pub use limit::Limit;
pub use mainstay_consensus::{Span, StageTimes, WRITE_STAGES};
pub use protection::{Protection, ProtectionError};
pub use range_parts::{PairSize, RangeParts};
pub use read_only::WriteMode;
pub use reads::PageBounds;
pub use tally::LimitCounts;
pub use tokens::{JwtKey, TokenPolicy};
pub use txn_parts::{TxnParts, TxnPartsError};
pub use watch::{
    CancelReason, Watch, WatchMessage, WatchPosition, WatchRequest, revision::WatchedRevision,
};
pub use watchers::Watcher;

/// The smallest quota, from whatever source: it has room for one transaction of the largest size.
pub const QUOTA_BYTES_MIN: u64 = 16 * 1024 * 1024;
