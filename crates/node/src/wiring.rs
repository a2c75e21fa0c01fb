//! Starts the tasks of `disaster-recovery` with the node's configuration.

pub(crate) mod archive;
pub(crate) mod drills;
pub(crate) mod sites;
