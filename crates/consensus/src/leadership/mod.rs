//! Decides when to request an election, and when and to whom to hand leadership over.
//!
//! [`heartbeats`] reports this node's health to the others, [`detection`] judges what they report,
//! [`fitness`] judges this node, [`campaign`] acts on both, [`handover`] transfers leadership to
//! another voter, [`phases`] times a campaign, [`election`] records past elections, and
//! [`observation`] follows openraft's metrics.
//!
//! It does not decide who wins: openraft and the voters do, and no decision made here can make an
//! election unsafe. It may import `log`, `peer` and `state_machine`.

pub(crate) mod campaign;
pub(crate) mod detection;
pub(crate) mod election;
pub(crate) mod fitness;
pub(crate) mod handover;
pub(crate) mod heartbeats;
pub(crate) mod observation;
mod phases;
mod reach;
