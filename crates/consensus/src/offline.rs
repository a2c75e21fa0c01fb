//! Work on data directories whose node is not running, for restore and recovery.
//!
//! [`stored_state`] reads a stopped node's store and members; [`new_cluster`] writes a store as the
//! directory of a new cluster.

pub(crate) mod new_cluster;
pub(crate) mod stored_state;
