//! Flags and argument values that several commands share.

pub(crate) mod assignment;
pub(crate) mod cluster;
pub(crate) mod credentials;
pub(crate) mod lease_id;
pub(crate) mod node_hosts;
pub(crate) mod point_in_time;
pub(crate) mod tls;
