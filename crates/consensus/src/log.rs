//! The size of the Raft log.
//!
//! [`retention`] takes snapshots and purges entries, except those that [`archive_floor`] keeps for
//! the archive. [`disk_space`] decides which proposals are accepted while disks are nearly full.

pub(crate) mod archive_floor;
pub(crate) mod disk_space;
pub(crate) mod retention;
