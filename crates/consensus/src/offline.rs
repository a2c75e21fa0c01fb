//! Work on data directories whose node is not running, for restore, recovery and conversion.
//!
//! [`stored_state`] reads a stopped node's store and members; [`new_cluster`] writes a store as the
//! directory of a new cluster, and [`founder`] as that of one of several founders.

pub(crate) mod founder;
pub(crate) mod initial_state;
pub(crate) mod new_cluster;
pub(crate) mod stored_state;
