//! A change of leader: who leads since when, why, and how long each phase took.
//!
//! The winner reports it with its heartbeats, and every node stores it in its local history.

use mainstay_leadership::ElectionCause;
use serde::{Deserialize, Serialize};

/// A change of leader.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Election {
    /// The wall clock of the reporting node, in milliseconds since 1970; for people only.
    pub wall_ms: u64,
    /// The term that began.
    pub term: u64,
    /// The leader of that term.
    pub leader: u64,
    /// The leader before, as far as the reporting node knew.
    pub previous: Option<u64>,
    /// Why there was an election.
    pub cause: ElectionCause,
    /// How long each part of it took.
    pub phases: ElectionPhases,
}

/// Durations in milliseconds; `None` for phases that the reporting node did not see.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectionPhases {
    /// From the old leader's last sign of life to the first campaign.
    pub silence_ms: Option<u64>,
    /// From there to the pre-vote that was granted: the campaign in which the term was raised.
    pub pre_vote_ms: Option<u64>,
    /// From there to the votes of a quorum.
    pub vote_ms: Option<u64>,
    /// From there to the first entry of the term applied: from then on writes are accepted.
    pub ready_ms: Option<u64>,
}
