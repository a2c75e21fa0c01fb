//! Measures what decides about elections and leadership transfers, and performs them.
//!
//! The decisions themselves are made by the pure crate `mainstay_leadership`. [`task`] gives it the
//! [`facts`], and performs its steps. The other modules supply those facts, or serve that task.
//!
//! [`heartbeats`] reports this node's health to the others, as often as [`heartbeat_schedule`]
//! says. [`failure_detection`] judges what they report, and [`local_health`] judges this node.
//! [`log_health`] judges the path of the log: [`replication_watch`] follows each member with
//! [`log_progress`], and [`recovery`] says when a node has caught up after an outage.
//! [`placement_exchange`] sends the verdict of [`slowness`] and collects [`placement_reports`].
//! [`option_exchange`] learns the options of the other voters.
//!
//! [`transfer`] transfers leadership to another voter, and [`raft_observer`] follows openraft's
//! metrics. [`election_recorder`] explains each election, with the help of [`election_timing`], and
//! [`election_history`] keeps the explanations.

pub(crate) mod election_history;
pub(crate) mod election_recorder;
mod election_timing;
pub(crate) mod facts;
pub(crate) mod failure_detection;
mod heartbeat_schedule;
pub(crate) mod heartbeats;
pub(crate) mod local_health;
pub(crate) mod log_health;
mod log_progress;
pub(crate) mod option_exchange;
pub(crate) mod placement_exchange;
pub(crate) mod placement_reports;
pub(crate) mod raft_observer;
mod recovery;
mod replication_watch;
mod slowness;
pub(crate) mod task;
pub(crate) mod transfer;
