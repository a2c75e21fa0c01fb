//! Calls on the data: keys, transactions, leases and watches, and the sessions that make writes
//! safe to retry.

pub(crate) mod keys;
pub(crate) mod lease;
pub(crate) mod lock;
pub(crate) mod session;
pub(crate) mod txn;
pub(crate) mod watch;
