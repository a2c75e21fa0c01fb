//! Detects that another voter hears more voters than the leader does.
//!
//! When only the link between the leader and one voter is cut, all nodes live and a majority is
//! connected, but that voter gets no log and cannot forward its clients' writes. A voter that hears
//! more of the others is the better leader, so the leader hands over to it, but never to one that
//! hears equally few: otherwise leadership would circulate.
//!
//! Pure: the caller supplies the time and who hears whom.

use std::time::Duration;

/// Since when the leader hears fewer voters than another one.
#[derive(Debug, Default)]
pub(crate) struct PartialPartitionDetector {
    /// Since when another voter has heard more voters than this leader.
    outdone_since: Option<Duration>,
}

impl PartialPartitionDetector {
    /// Records how many voters this leader does not hear, and the same for each of the others.
    /// Returns whether another one has heard more for the time `lasting`: all nodes notice a dead
    /// voter, but not at the same time.
    pub(crate) fn check(
        &mut self,
        now: Duration,
        lasting: Duration,
        unheard: u64,
        by_others: impl Iterator<Item = u64>,
    ) -> bool {
        if unheard == 0 || by_others.min().is_none_or(|fewest| fewest >= unheard) {
            self.outdone_since = None;
            return false;
        }
        now.saturating_sub(*self.outdone_since.get_or_insert(now)) >= lasting
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_leader_hands_over_if_only_it_does_not_hear_a_voter() {
        let mut partition = PartialPartitionDetector::default();
        assert!(!partition.check(ms(0), ms(400), 1, [0].into_iter()));
        assert!(!partition.check(ms(399), ms(400), 1, [0].into_iter()));
        assert!(partition.check(ms(400), ms(400), 1, [0].into_iter()));
    }

    #[test]
    fn a_dead_voter_is_no_reason_to_hand_over_even_if_the_leader_notices_first() {
        let mut partition = PartialPartitionDetector::default();
        assert!(!partition.check(ms(0), ms(400), 1, [0].into_iter()));
        assert!(!partition.check(ms(100), ms(400), 1, [1].into_iter()));
        assert!(!partition.check(ms(450), ms(400), 1, [0].into_iter()), "it begins anew");
        assert!(!partition.check(ms(9_000), ms(400), 1, [1].into_iter()));
        assert!(!partition.check(ms(9_900), ms(400), 2, [].into_iter()), "nobody said anything");
    }
}
