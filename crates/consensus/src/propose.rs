//! The write path: from an encoded proposal to its acknowledged outcome.
//!
//! On a follower, [`forwarding`] sends proposals to the leader. There [`batcher`] stamps them with
//! the [`replicated_clock`] and hands them to openraft, and [`acknowledger`] returns the outcomes
//! when the [`WriteGate`](mainstay_replica::write_gate::WriteGate) allows it. Both queues have
//! [`priority_lanes`] and support [`cancellation`]. [`auto_compaction`] and [`format_upgrade`]
//! propose entries of their own.
//!
//! It does not decide who leads; it follows [`KnownLeader`](crate::status::known_leader::KnownLeader).

mod acknowledger;
pub(crate) mod auto_compaction;
pub(crate) mod batcher;
mod cancellation;
pub(crate) mod format_upgrade;
pub(crate) mod forwarding;
pub(crate) mod priority_lanes;
mod replicated_clock;
