//! The record of members that have proven that their cluster lost acknowledged writes.
//!
//! It is replicated, so that every member can tell, also while the one with the proof is stopped.

use serde::{Deserialize, Serialize};

/// The losses that are kept; an older one makes room for a newer one.
const LOSSES_MAX: usize = 16;

/// Writes that one member has and its cluster lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedLoss {
    /// The node id of that member.
    pub member: u64,
    /// No earlier revision of it is lost; `None` if that is not known of any.
    pub first_revision: Option<u64>,
    /// Its last revision.
    pub last_revision: u64,
}

/// `losses` with `loss` in place of an earlier record of the same member.
pub(crate) fn with_loss(losses: &[RecordedLoss], loss: RecordedLoss) -> Vec<RecordedLoss> {
    let others = losses.iter().copied().filter(|other| other.member != loss.member);
    let mut losses: Vec<_> = others.chain([loss]).collect();
    losses.drain(..losses.len().saturating_sub(LOSSES_MAX));
    losses
}
