//! Commands on keys, leases and locks.

pub(crate) mod compact;
pub(crate) mod del;
pub(crate) mod explain;
pub(crate) mod get;
pub(crate) mod lease;
pub(crate) mod lock;
pub(crate) mod put;
pub(crate) mod txn;
pub(crate) mod watch;
