//! The end of a chain, as an archiver knows it.

use mainstay_storage::{Identity, LogEntry};

use crate::archive::{
    digest::Digest,
    point::RestorePoint,
    segment::{ChainEnd, Segment, SegmentContent},
};

/// The newest known segment; what the next one has to refer to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ChainTail {
    pub(crate) number: u64,
    pub(crate) digest: Digest,
    pub(crate) unbroken_since: u64,
    pub(crate) to: RestorePoint,
    pub(crate) end: Option<ChainEnd>,
}

impl ChainTail {
    /// The end of a chain whose newest segment is this one.
    pub(crate) fn of(segment: &Segment, digest: Digest) -> Self {
        Self {
            number: segment.number,
            digest,
            unbroken_since: segment.unbroken_since,
            to: segment.to,
            end: segment.end().copied(),
        }
    }

    /// The END after `tail`.
    pub(crate) fn end(
        tail: Option<&Self>,
        written_by: Identity,
        at: RestorePoint,
        end: ChainEnd,
    ) -> Segment {
        Segment {
            content: SegmentContent::End(end),
            ..Self::next(tail, written_by, at, at, Vec::new())
        }
    }

    /// The segment after `tail` with the entries from `from` to `to`. Without a tail it is the
    /// first one. It begins a new run if `from` is not where the tail ended.
    pub(crate) fn next(
        tail: Option<&Self>,
        written_by: Identity,
        from: RestorePoint,
        to: RestorePoint,
        entries: Vec<LogEntry>,
    ) -> Segment {
        let number = tail.map_or(1, |tail| tail.number + 1);
        let continued = tail.filter(|tail| tail.to.is_same_entry(&from));
        Segment {
            written_by,
            number,
            previous: tail.map_or(Digest::default(), |tail| tail.digest),
            unbroken_since: continued.map_or(number, |tail| tail.unbroken_since),
            from,
            to,
            content: SegmentContent::Entries(entries),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mainstay_storage::LogPosition;

    use super::*;

    const WRITTEN_BY: Identity = Identity { cluster_id: 1, node_id: 2, epoch: 1 };

    fn point(index: u64) -> RestorePoint {
        RestorePoint {
            position: LogPosition { index, term: 1 },
            sequence: index,
            wall_ms: 9,
            state: None,
        }
    }

    fn next(tail: Option<&ChainTail>, from: u64) -> Segment {
        let entry = LogEntry { index: from + 1, term: 1, payload: Bytes::from_static(b"x") };
        ChainTail::next(tail, WRITTEN_BY, point(from), point(from + 1), vec![entry])
    }

    #[test]
    fn segments_follow_each_other_and_a_gap_begins_a_new_run() {
        let first = next(None, 5);
        assert_eq!((first.number, first.unbroken_since, first.previous), (1, 1, Digest::default()));
        let digest = first.to_bytes().1;
        let tail = ChainTail::of(&first, digest);
        let second = next(Some(&tail), 6);
        assert_eq!((second.number, second.unbroken_since, second.previous), (2, 1, digest));
        let after_gap = next(Some(&tail), 9);
        assert_eq!((after_gap.number, after_gap.unbroken_since), (2, 2));
    }
}
