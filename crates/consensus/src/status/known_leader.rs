//! The leader, as far as this node knows.

use std::time::Duration;

use mainstay_world::Instant;

use crate::status::Role;

/// The leader, as far as this node knows. The default is the value before anything is known.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct KnownLeader {
    /// The term.
    pub(crate) term: u64,
    /// The leader, if one is known.
    pub(crate) leader: Option<u64>,
    /// When the leader last changed, or this node started.
    pub(crate) changed_at: Option<Instant>,
    /// Whether it is this node.
    pub(crate) leads: bool,
    /// Whether this node is the only voter.
    pub(crate) alone: bool,
    /// This node's role.
    pub(crate) role: Role,
    /// The number of leader changes since the start.
    pub(crate) changes: u64,
}

impl KnownLeader {
    /// Whether the leader changed, or was lost, within `time`.
    pub(crate) fn changed_within(&self, time: Duration) -> bool {
        self.changed_at.is_none_or(|changed_at| changed_at.elapsed() <= time)
    }

    /// Whether `node`, which was taken for the leader when this node knew `seen`, is now known not
    /// to lead: another node leads, or a later term has begun without a leader. `node` need not be
    /// the leader in `seen`: after an address change, a node contacts any member that claims to
    /// lead.
    pub(crate) fn is_deposed(&self, node: u64, seen: Self) -> bool {
        self.leader != Some(node) && (self.leader.is_some() || self.term > seen.term)
    }

    /// The value of `changed_at` for an update that names `leader`: unchanged if the leader stays
    /// the same, and otherwise now.
    pub(crate) fn changed_at_when_next_is(&self, leader: Option<u64>) -> Option<Instant> {
        self.changed_at.filter(|_changed_at| self.leader == leader).or_else(|| Some(Instant::now()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_is_deposed_by_another_one_and_by_a_later_term_without_one() {
        let seen = KnownLeader { term: 4, leader: Some(1), ..KnownLeader::default() };
        let is_deposed = |term, leader| KnownLeader { term, leader, ..seen }.is_deposed(1, seen);
        assert!(!is_deposed(4, Some(1)));
        assert!(is_deposed(5, None), "an election is on");
        assert!(is_deposed(5, Some(2)));
        assert!(!is_deposed(6, Some(1)), "it leads again and answers");
        // A node whose address changed asks any node that claims to lead.
        let nobody = KnownLeader { leader: None, ..seen };
        assert!(!nobody.is_deposed(1, nobody) && !seen.is_deposed(1, nobody));
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_of_leader_is_remembered_for_a_while() {
        let lease = Duration::from_millis(300);
        let follow = |before: KnownLeader, leader| KnownLeader {
            leader,
            changed_at: before.changed_at_when_next_is(leader),
            ..before
        };
        let begun = follow(KnownLeader::default(), None);
        assert!(begun.changed_within(lease), "it has just begun to look");
        tokio::time::advance(lease * 2).await;
        assert!(!follow(begun, None).changed_within(lease));
        let lost = follow(follow(begun, Some(7)), None);
        tokio::time::advance(lease * 2 / 3).await;
        let still = follow(lost, None);
        assert!(still.changed_within(lease));
        tokio::time::advance(lease * 2 / 3).await;
        assert!(!follow(still, None).changed_within(lease));
        assert!(follow(still, Some(8)).changed_within(lease), "the next one has just been found");
    }
}
