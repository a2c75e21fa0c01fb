//! Coordination built on keys, leases and watches: locks, elections, and leases that renew
//! themselves.

pub(crate) mod election;
pub(crate) mod lease_keep_alive;
pub(crate) mod lock;
pub(crate) mod wait_queue;
