//! A change of leader: who leads since when, why, and how long each phase took. Also the outcome
//! of a leadership transfer.
//!
//! The winner of an election reports it with its heartbeats, and every node stores it in its local
//! history.

use std::time::Duration;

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

/// A completed hand-over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompletedLeaderTransfer {
    /// The previous leader.
    pub from: u64,
    /// The intended new leader.
    pub wanted: u64,
    /// The new leader; not the wanted one if that died after the trigger.
    pub leader: u64,
    /// The new term.
    pub term: u64,
    /// From the first check to the new leader.
    pub took: Duration,
}

/// A hand-over that was refused, or whose outcome is not known.
///
/// Unless it says otherwise nothing has changed: the leader carries on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum HandOverError {
    /// There is no leader, or the leader cannot be reached.
    #[error("there is no leader right now")]
    NoLeader,
    /// This node is not in a cluster.
    #[error("this node is not a member of a cluster yet")]
    NotReady,
    /// There is no such member.
    #[error("there is no member {id}")]
    UnknownMember {
        /// The id that was asked for.
        id: u64,
    },
    /// It has no vote.
    #[error("member {id} has no vote")]
    NotAVoter {
        /// The member.
        id: u64,
    },
    /// It leads already.
    #[error("member {id} leads already")]
    AlreadyLeads {
        /// The member.
        id: u64,
    },
    /// It is silent, or its disk is slow.
    #[error("member {id} would not be a good leader: {why}")]
    NotHealthy {
        /// The member.
        id: u64,
        /// Why, as a clause.
        why: String,
    },
    /// It does not hold the whole log, and did not catch up in time.
    #[error("member {id} is {behind} entries behind")]
    Lagging {
        /// The member.
        id: u64,
        /// Entries that it does not have.
        behind: u64,
    },
    /// No voter is healthy and holds the whole log.
    #[error("no other voter is healthy and holds the whole log")]
    NoCandidate,
    /// Another hand-over is under way.
    #[error("another hand-over is under way")]
    Busy,
    /// The node is stopping.
    #[error("this node is shutting down")]
    ShuttingDown,
    /// It was triggered, and no new leader was seen by the deadline.
    #[error("leadership was given away, and no new leader was seen in time")]
    OutcomeUnknown,
}
