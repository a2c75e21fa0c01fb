//! Measures and judges the health of this node, of its peers, and of the path of the log.
//!
//! [`heartbeats`] reports this node's health to the others. [`failure_detection`] judges what they
//! report, and [`local_health`] judges this node. [`log_health`] judges the path of the log:
//! [`replication_watch`] follows each member with [`log_progress`], and [`apply_lag`] follows this
//! node's store. [`placement_exchange`] sends the verdict of [`slowness`] and collects
//! [`placement_reports`].
//!
//! What follows from these verdicts is decided in `leadership` and `members`.

pub(crate) mod apply_lag;
pub(crate) mod failure_detection;
mod heartbeat_schedule;
pub(crate) mod heartbeats;
pub(crate) mod local_health;
pub(crate) mod log_health;
mod log_progress;
pub(crate) mod placement_exchange;
pub(crate) mod placement_reports;
mod recovery;
mod replication_watch;
mod slowness;
