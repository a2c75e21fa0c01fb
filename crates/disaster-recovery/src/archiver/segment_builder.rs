//! Selects the entries of the next segment, and the point at which it ends.

use std::collections::VecDeque;

use mainstay_kv::{Command, Envelope};
use mainstay_replica::feed::{AppliedBatch, FeedSubscription};
use mainstay_storage::{LogEntry, LogPosition};

use crate::archive::point::{RestorePoint, StoreFingerprint};

/// An entry of a clock tick is shorter than this.
const TICK_BYTES_MAX: usize = 128;

/// Cuts `entries`, which follow `from`, where `checkpoints` know the state of the store, and
/// returns the point there. If it is not known anywhere among them, all stay and the point has no
/// state.
pub(crate) fn cut_at_checkpoint(
    entries: &mut Vec<LogEntry>,
    from: &RestorePoint,
    checkpoints: &StateHashCheckpoints,
) -> Option<RestorePoint> {
    let last = entries.last()?.position();
    if let Some(checkpoint) = checkpoints.last_within(from.position.index, last.index) {
        entries.truncate(usize::try_from(checkpoint.position.index - from.position.index).ok()?);
        return Some(checkpoint);
    }
    point_after(entries, from)
}

/// The point after `entries`, which follow `from`, as far as it can be computed without the store.
pub(crate) fn point_after(entries: &[LogEntry], from: &RestorePoint) -> Option<RestorePoint> {
    let last = entries.last()?.position();
    let envelopes = entries.iter().filter(|entry| !entry.payload.is_empty());
    let times = envelopes.clone().rev().find_map(|entry| Envelope::times_in(&entry.payload));
    Some(RestorePoint {
        position: last,
        sequence: from.sequence + envelopes.count() as u64,
        wall_ms: times.map_or(from.wall_ms, |(_stamp, wall_ms)| wall_ms),
        state: None,
    })
}

/// Empties those of the `entries` after `from` that a site applied while it was closed, up to the one
/// that has `reopened` it. They did not count in its sequence, and must not in another cluster.
pub(crate) fn blank_while_closed(
    entries: &mut [LogEntry],
    from: &RestorePoint,
    reopened: &RestorePoint,
) {
    let counted =
        usize::try_from(reopened.sequence.saturating_sub(from.sequence)).unwrap_or(usize::MAX);
    let until_reopened =
        entries.iter_mut().take_while(|entry| entry.index <= reopened.position.index);
    let envelopes = until_reopened.filter(|entry| !entry.payload.is_empty());
    envelopes.skip(counted).for_each(|entry| entry.payload.clear());
}

/// Whether the entries change nothing but the clock of the store.
pub(crate) fn are_only_ticks(entries: &[LogEntry]) -> bool {
    entries.iter().all(|entry| {
        entry.payload.is_empty()
            || entry.payload.len() < TICK_BYTES_MAX
                && Envelope::from_bytes(&entry.payload)
                    .is_ok_and(|envelope| envelope.proposal.command == Command::Tick)
    })
}

/// The most points that are kept: more than an hour of them.
const CHECKPOINTS_MAX: usize = 8 * 1024;

/// The minimum distance between two kept points, in time and in entries. Either one is enough.
const DISTANCE_MS: u64 = 500;
const DISTANCE_ENTRIES: u64 = 2 * 1024;

/// Recently applied points with their state hashes, at which a segment can end.
///
/// The feed of applied entries publishes the store's position and hash after each batch. Some of
/// them are kept, about two a second, so that an archiver that was cut off from the object store for
/// minutes still knows the hashes of the points at which its segments end.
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
    use bytes::Bytes;
    use mainstay_kv::{ClockStamp, Proposal};
    use mainstay_replica::feed::ApplyFeed;

    use super::*;

    fn envelope(command: Command, wall_ms: u64) -> Bytes {
        let proposal = Proposal::unattributed(command).to_bytes().expect("encodes");
        Envelope::stamp_bytes(1, ClockStamp { term: 1, time_ms: 1 }, wall_ms, &proposal)
    }

    fn entries(payloads: Vec<Bytes>) -> Vec<LogEntry> {
        let entry = |(payload, index)| LogEntry { index, term: 1, payload };
        payloads.into_iter().zip(11..).map(entry).collect()
    }

    const FROM: RestorePoint = RestorePoint {
        position: LogPosition { index: 10, term: 1 },
        sequence: 8,
        wall_ms: 100,
        state: None,
    };

    fn unknown() -> StateHashCheckpoints {
        StateHashCheckpoints::new(ApplyFeed::default().follow())
    }

    #[test]
    fn a_segment_ends_where_the_state_is_known() {
        let feed = ApplyFeed::default();
        let mut checkpoints = StateHashCheckpoints::new(feed.follow());
        let batch =
            AppliedBatch { index: 12, sequence: 10, revision: 3, ..AppliedBatch::default() };
        feed.publish(batch);
        checkpoints.collect();
        let mut batch = entries(vec![envelope(Command::Tick, 150); 4]);
        let to = cut_at_checkpoint(&mut batch, &FROM, &checkpoints).expect("there are entries");
        assert_eq!((to.position.index, to.sequence, batch.len()), (12, 10, 2));
        assert!(to.state.is_some());
    }

    #[test]
    fn without_a_known_state_the_point_is_counted() {
        let tick = envelope(Command::Tick, 150);
        let mut batch = entries(vec![envelope(Command::Tick, 9_000), tick, Bytes::new()]);
        let to = cut_at_checkpoint(&mut batch, &FROM, &unknown()).expect("there are entries");
        assert_eq!((to.position.index, to.sequence, to.wall_ms), (13, 10, 150));
        assert_eq!((to.state, batch.len()), (None, 3));
        assert_eq!(cut_at_checkpoint(&mut Vec::new(), &FROM, &unknown()), None);
    }

    #[test]
    fn ticks_are_distinguished_from_other_entries() {
        let tick = envelope(Command::Tick, 1);
        assert!(are_only_ticks(&entries(vec![tick.clone(), Bytes::new()])));
        assert!(!are_only_ticks(&entries(vec![tick, envelope(Command::SessionOpen, 1)])));
    }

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
