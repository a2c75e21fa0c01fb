//! Coordination built on keys, leases and watches: locks, elections, leases that renew themselves,
//! and a cache of a prefix.

pub(crate) mod cache;
pub(crate) mod election;
pub(crate) mod lease_keep_alive;
pub(crate) mod lock;
pub(crate) mod wait_queue;
