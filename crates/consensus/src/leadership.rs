//! Decides when to request an election, and when and to whom to hand leadership over.
//!
//! [`heartbeats`] reports this node's health to the others, as often as [`heartbeat_schedule`]
//! says. [`failure_detection`] judges what they report, [`local_health`] and [`partial_partition`]
//! judge this node, and [`campaign`] acts on both.
//! [`log_health`] judges the path of the log: [`replication_watch`] follows each member with
//! [`log_progress`], [`recovery`] says when a node has caught up after an outage, and
//! [`resignation`] says when a leader gives way because of its links.
//! [`transfer`] hands leadership to another voter, [`election_timing`] times a campaign,
//! [`election_history`] records past elections, and [`raft_observer`] follows openraft's metrics.
//! [`placement`] exchanges [`placement_reports`], and moves the leader as [`slowness`] and
//! [`preferred_zone`] advise. [`option_exchange`] moves it away from a node whose options do not
//! suffice for the stored rules.
//!
//! It does not decide who wins: openraft and the voters do, and no decision made here can make an
//! election unsafe.

pub(crate) mod campaign;
pub(crate) mod election_history;
mod election_timing;
pub(crate) mod failure_detection;
mod heartbeat_schedule;
pub(crate) mod heartbeats;
pub(crate) mod local_health;
pub(crate) mod log_health;
mod log_progress;
pub(crate) mod option_exchange;
mod partial_partition;
pub(crate) mod placement;
pub(crate) mod placement_reports;
mod preferred_zone;
pub(crate) mod raft_observer;
mod recovery;
mod replication_watch;
mod resignation;
mod slowness;
pub(crate) mod transfer;
