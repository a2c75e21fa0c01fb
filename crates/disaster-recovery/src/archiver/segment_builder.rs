//! Selects the entries of the next segment, and the point at which it ends.

use mainstay_kv::{Command, Envelope};
use mainstay_storage::LogEntry;

use crate::{archive::point::RestorePoint, archiver::checkpoints::StateHashCheckpoints};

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

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mainstay_kv::{ClockStamp, Proposal};
    use mainstay_replica::feed::{AppliedBatch, ApplyFeed};
    use mainstay_storage::LogPosition;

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
}
