//! Faults in the environment of a real process.

pub(crate) mod log_pipe;
pub(crate) mod peer_proxy;
pub(crate) mod small_disk;
