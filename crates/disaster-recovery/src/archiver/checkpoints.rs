//! Recent points whose state is known, at which a segment can end.
//!
//! The feed of applied entries publishes the store's position and hash after each batch. Some of
//! them are kept, about two a second, so that an archiver that was cut off from the object store for
//! minutes still knows the hashes of the points at which its segments end.

use std::collections::VecDeque;

use mainstay_replica::feed::{AppliedBatch, FeedSubscription};
use mainstay_storage::LogPosition;

use crate::archive::point::{RestorePoint, StoreFingerprint};

/// The most points that are kept: more than an hour of them.
const CHECKPOINTS_MAX: usize = 8 * 1024;

/// The minimum distance between two kept points, in time and in entries. Either one is enough.
const DISTANCE_MS: u64 = 500;
const DISTANCE_ENTRIES: u64 = 2 * 1024;

/// Recently applied points with their state hashes, at which a segment can end.
pub(crate) struct StateHashCheckpoints {
    batches: FeedSubscription,
    /// Ascending; the last one is the newest of all.
    kept: VecDeque<RestorePoint>,
}

impl StateHashCheckpoints {
    pub(crate) const fn new(batches: FeedSubscription) -> Self {
        Self { batches, kept: VecDeque::new() }
    }

    /// Collects the points that were applied since the last call.
    pub(crate) fn collect(&mut self) {
        while let Some(batch) = self.batches.take() {
            self.push(point(&batch));
        }
    }

    /// The point after the newest applied entry.
    pub(crate) fn newest(&self) -> Option<&RestorePoint> {
        self.kept.back()
    }

    /// The last kept point after the entry `after`, up to and including the entry `upto`.
    pub(crate) fn last_within(&self, after: u64, upto: u64) -> Option<RestorePoint> {
        let end = self.kept.partition_point(|checkpoint| checkpoint.position.index <= upto);
        let checkpoint = self.kept.get(end.checked_sub(1)?)?;
        (checkpoint.position.index > after).then_some(*checkpoint)
    }

    fn push(&mut self, checkpoint: RestorePoint) {
        let newest = self.kept.back().map_or(0, |newest| newest.position.index);
        // A batch without entries adds no point.
        if !self.kept.is_empty() && checkpoint.position.index <= newest {
            return;
        }
        let before = self.kept.len().checked_sub(2).and_then(|at| self.kept.get(at));
        let is_near = before.is_some_and(|before| {
            checkpoint.wall_ms.abs_diff(before.wall_ms) < DISTANCE_MS
                && checkpoint.position.index - before.position.index < DISTANCE_ENTRIES
        });
        if is_near {
            self.kept.pop_back();
        } else if self.kept.len() == CHECKPOINTS_MAX {
            self.kept.pop_front();
        }
        self.kept.push_back(checkpoint);
    }
}

fn point(batch: &AppliedBatch) -> RestorePoint {
    RestorePoint {
        position: LogPosition { index: batch.index, term: batch.term },
        sequence: batch.sequence,
        wall_ms: batch.wall_ms,
        state: Some(StoreFingerprint { revision: batch.revision, hash: batch.hash }),
    }
}

#[cfg(test)]
mod tests {
    use mainstay_replica::feed::ApplyFeed;

    use super::*;

    fn checkpoints(batches: impl IntoIterator<Item = (u64, u64)>) -> StateHashCheckpoints {
        let feed = ApplyFeed::default();
        let mut checkpoints = StateHashCheckpoints::new(feed.follow());
        for (index, wall_ms) in batches {
            feed.publish(AppliedBatch { index, wall_ms, revision: 1, ..AppliedBatch::default() });
            checkpoints.collect();
        }
        checkpoints
    }

    fn indexes(checkpoints: &StateHashCheckpoints) -> Vec<u64> {
        checkpoints.kept.iter().map(|checkpoint| checkpoint.position.index).collect()
    }

    #[test]
    fn a_few_points_a_second_are_kept_and_always_the_newest() {
        let checkpoints = checkpoints((1..=100).map(|index| (index, index * 10)));
        assert_eq!(indexes(&checkpoints), [1, 50, 99, 100]);
        assert_eq!(checkpoints.newest().map(|checkpoint| checkpoint.position.index), Some(100));
    }

    #[test]
    fn a_segment_ends_at_the_last_point_among_its_entries() {
        let checkpoints = checkpoints([(10, 1_000), (20, 2_000), (30, 3_000)]);
        let within = |after, upto| {
            checkpoints.last_within(after, upto).map(|checkpoint| checkpoint.position.index)
        };
        assert_eq!(within(0, 29), Some(20));
        assert_eq!(within(10, 30), Some(30));
        assert_eq!(within(20, 29), None);
        assert_eq!(within(0, 9), None);
    }

    #[test]
    fn points_are_kept_on_both_sides_of_a_step_of_the_clock() {
        let checkpoints = checkpoints([(1, 9_000), (2, 9_600), (3, 1_000), (4, 1_600)]);
        assert_eq!(indexes(&checkpoints), [1, 2, 3, 4]);
    }

    #[test]
    fn entries_with_the_same_time_get_points_by_their_count() {
        let checkpoints = checkpoints((1..=100).map(|batch| (batch * 1_000, 5)));
        assert_eq!(checkpoints.kept.len(), 51);
    }
}
