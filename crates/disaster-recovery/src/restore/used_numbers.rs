//! The revisions, sequences, terms and epochs that a new cluster must stay above.
//!
//! Clients may have seen more than any directory or archive shows: the old cluster may have gone on,
//! and another cluster may have been made from the same data before. So each known point counts
//! with all that a cluster can have written in the time since. Fencing tokens are revisions, and so
//! they only grow as well.

use mainstay_kv::{EPOCH_JUMP, HighWaterMarks, Store};
use mainstay_world::wall_clock_ms;

use crate::archive::{
    lineage::reachable_in,
    point::{UNKNOWN_ELAPSED_MS, elapsed_at_most},
    segment::{ChainEnd, ChainEndKind},
};

/// The beginning of 2026, in milliseconds since 1970. The bound for a state of unknown age grows from
/// then on, so that a later restore of the same file begins above an earlier one.
const UNKNOWN_AGE_COUNTED_FROM_MS: u64 = 1_767_225_600_000;

/// What is known of the numbers that earlier clusters have used.
#[derive(Debug, Clone, Default)]
pub(crate) struct UsedNumbers {
    points: Vec<KnownPoint>,
    pub(crate) epoch: u64,
    pub(crate) term: u64,
}

#[derive(Debug, Clone, Copy)]
struct KnownPoint {
    reached: HighWaterMarks,
    /// When, in milliseconds since 1970; 0 if that is unknown.
    wall_ms: u64,
}

impl UsedNumbers {
    /// Those of a cluster in `epoch` whose newest known state is `store`.
    pub(crate) fn of_store(store: &Store, epoch: u64) -> Self {
        let mut used = Self { epoch, ..Self::default() };
        used.add_point(store.high_water_marks(), store.wall_ms());
        used
    }

    /// Notes that a cluster had `reached` these numbers at the time `wall_ms`.
    pub(crate) fn add_point(&mut self, reached: HighWaterMarks, wall_ms: u64) {
        self.points.push(KnownPoint { reached, wall_ms });
    }

    /// Notes where the successor that `end` names has begun. It may have taken writes although it has
    /// archived nothing.
    pub(crate) fn add_successor(&mut self, end: &ChainEnd) {
        if let ChainEndKind::NewCluster(first) = end.kind {
            self.add_point(first, end.wall_ms);
            self.add_epoch(end.successor_epoch);
        }
    }

    pub(crate) fn add_epoch(&mut self, epoch: u64) {
        self.epoch = self.epoch.max(epoch);
    }

    pub(crate) fn add_term(&mut self, term: u64) {
        self.term = self.term.max(term);
    }

    pub(crate) fn add_points_of(&mut self, other: &Self) {
        self.points.extend(&other.points);
    }

    /// Adds everything that `other` knows.
    pub(crate) fn add(&mut self, other: &Self) {
        self.add_points_of(other);
        self.add_epoch(other.epoch);
        self.add_term(other.term);
    }

    /// The highest numbers that any of the clusters can have used by now.
    pub(crate) fn reachable_now(&self) -> HighWaterMarks {
        self.reachable_at(wall_clock_ms())
    }

    fn reachable_at(&self, now_ms: u64) -> HighWaterMarks {
        let reachable = self.points.iter().map(|point| {
            let elapsed_ms = match point.wall_ms {
                0 => UNKNOWN_ELAPSED_MS + now_ms.saturating_sub(UNKNOWN_AGE_COUNTED_FROM_MS),
                wall_ms => elapsed_at_most(wall_ms, now_ms),
            };
            reachable_in(point.reached, elapsed_ms)
        });
        reachable.fold(HighWaterMarks::default(), HighWaterMarks::max)
    }

    /// The lowest revision at which a cluster begins that is created from now on.
    pub(crate) fn next_revision(&self) -> u64 {
        self.reachable_now().revision.saturating_add(EPOCH_JUMP)
    }

    /// The epoch of a new cluster.
    pub(crate) const fn next_epoch(&self) -> u64 {
        self.epoch.saturating_add(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = UNKNOWN_AGE_COUNTED_FROM_MS + 86_400_000;

    fn revision_at(points: &[(u64, u64)], now_ms: u64) -> u64 {
        let mut used = UsedNumbers::default();
        for &(revision, wall_ms) in points {
            used.add_point(HighWaterMarks { sequence: revision, revision }, wall_ms);
        }
        used.reachable_at(now_ms).revision
    }

    #[test]
    fn each_point_counts_with_a_million_revisions_for_each_second_since() {
        let (old_and_low, new_and_high) = ((7, NOW_MS - 3_000), (2_000_000, NOW_MS));
        assert_eq!(revision_at(&[new_and_high], NOW_MS), 2_000_000);
        assert_eq!(revision_at(&[old_and_low, new_and_high], NOW_MS), 3_000_007);
    }

    #[test]
    fn the_revision_jumps_above_all_that_was_written_while_a_survivor_was_down() {
        let mut survivor = Store::new();
        survivor.set_wall_ms(wall_clock_ms() - 3_600_000);
        assert!(UsedNumbers::of_store(&survivor, 1).next_revision() > 3_600 * 1_000_000);
    }

    #[test]
    fn the_bound_grows_with_the_time_even_if_the_age_is_unknown_or_negative() {
        for wall_ms in [0, NOW_MS + 86_400_000] {
            let first = revision_at(&[(7, wall_ms)], NOW_MS);
            assert!(first > 1_000 * UNKNOWN_ELAPSED_MS, "{wall_ms}");
            assert_eq!(revision_at(&[(7, wall_ms)], NOW_MS + 5_000), first + 5_000_000);
        }
    }
}
