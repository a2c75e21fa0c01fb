//! A segment of the chain: the entries after the previous one, or the mark END.
//!
//! A segment says between which points of the history its entries are. Usually it begins where the
//! previous one ended. If it begins later, the entries between are lost to the archive (because the
//! log was purged before they could be archived), and a restore needs a base from after the gap.
//!
//! The body is the codec's list of (term, envelope) of the entries, compressed. Entries of Raft's
//! own (memberships and blank ones) have an empty envelope, and so have those of a site that was closed
//! and has opened again: they mean nothing in another cluster.

use bytes::Bytes;
use mainstay_codec::FileKind;
pub use mainstay_site_roles::{ChainEnd, ChainEndKind};
use mainstay_storage::{Identity, LogEntry, LogPosition};
use serde::{Deserialize, Serialize};

use crate::archive::{
    compression::{pack, unpack},
    digest::Digest,
    object_frame::{InvalidObject, open, seal},
    point::RestorePoint,
};

/// The newest format of segments that this program reads. Only an end marker of the kind
/// [`ChainEndKind::NewCluster`] has it, so that earlier releases take that for newer and not for damaged.
const SEGMENT_FORMAT: u16 = 2;

/// The format of all other segments.
const PLAIN_FORMAT: u16 = 1;

/// The largest segment in bytes, compressed or not. An archiver ends a segment much earlier, but
/// never in the middle of an entry.
pub(crate) const SEGMENT_BYTES_MAX: usize = 32 * 1024 * 1024;

/// One numbered object of a chain: consecutive log entries, or END.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Segment {
    /// The node that wrote it, its cluster and its epoch.
    pub written_by: Identity,
    /// Its position in the chain, from 1.
    pub number: u64,
    /// The digest of the segment before it; zeros in the first.
    pub previous: Digest,
    /// The first segment of the unbroken run that ends with this one: from there on, each begins
    /// where the previous one ended.
    pub unbroken_since: u64,
    /// The point before its first entry.
    pub from: RestorePoint,
    /// The point after its last entry.
    pub to: RestorePoint,
    /// What happened between.
    pub content: SegmentContent,
}

/// What a segment contains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SegmentContent {
    /// The entries after `from`, up to and including `to`. The payload is an
    /// [`Envelope`](mainstay_kv::Envelope), or empty.
    Entries(Vec<LogEntry>),
    /// The last segment of this chain.
    End(ChainEnd),
}

#[derive(Serialize, Deserialize)]
struct SegmentHeader {
    number: u64,
    previous: Digest,
    unbroken_since: u64,
    from: RestorePoint,
    to: RestorePoint,
    end: Option<ChainEnd>,
}

impl Segment {
    /// The bytes of the object, and its digest.
    #[must_use]
    pub fn to_bytes(&self) -> (Bytes, Digest) {
        let (body, end) = match &self.content {
            SegmentContent::Entries(entries) => {
                let rows: Vec<(u64, &Bytes)> =
                    entries.iter().map(|entry| (entry.term, &entry.payload)).collect();
                // Sized first: the page faults of a growing buffer cost more than the compression.
                let len = mainstay_codec::encoded_len(&rows).expect("a list has a length");
                let mut content = Vec::with_capacity(len);
                mainstay_codec::encode_into(&rows, &mut content).expect("a list has a length");
                (pack(&content), None)
            }
            SegmentContent::End(end) => (Vec::new(), Some(*end)),
        };
        let Self { number, previous, unbroken_since, from, to, .. } = *self;
        let head = SegmentHeader { number, previous, unbroken_since, from, to, end };
        let ends_history = end.is_some_and(|end| end.ends_history());
        let format = if ends_history { SEGMENT_FORMAT } else { PLAIN_FORMAT };
        seal(FileKind::ArchiveSegment, format, self.written_by, &head, &body)
    }

    /// Reads a segment and verifies it, and returns its digest, too.
    ///
    /// # Errors
    /// [`InvalidObject`]; it never panics, whatever the bytes are.
    pub fn from_bytes(bytes: &[u8]) -> Result<(Self, Digest), InvalidObject> {
        let opened = open::<SegmentHeader>(bytes, FileKind::ArchiveSegment, SEGMENT_FORMAT)?;
        let SegmentHeader { number, previous, unbroken_since, from, to, end } = opened.head;
        let content = match end {
            Some(end) if opened.body.is_empty() && from == to => SegmentContent::End(end),
            Some(_end) => return Err(InvalidObject::Content("has entries and an end")),
            None => SegmentContent::Entries(read_entries(opened.body, &from, &to)?),
        };
        if number == 0 || unbroken_since == 0 || unbroken_since > number {
            return Err(InvalidObject::Content("has an impossible number"));
        }
        let written_by = opened.written_by;
        let segment = Self { written_by, number, previous, unbroken_since, from, to, content };
        Ok((segment, opened.digest))
    }

    /// The same segment at `number`. If that is another one, it follows a gap.
    pub(crate) fn numbered(self, number: u64) -> Self {
        if number == self.number { self } else { Self { number, unbroken_since: number, ..self } }
    }

    /// Its entries; none in an end.
    #[must_use]
    pub fn entries(&self) -> &[LogEntry] {
        match &self.content {
            SegmentContent::Entries(entries) => entries,
            SegmentContent::End(_end) => &[],
        }
    }

    /// The end of the chain, if this is it.
    #[must_use]
    pub const fn end(&self) -> Option<&ChainEnd> {
        match &self.content {
            SegmentContent::Entries(_entries) => None,
            SegmentContent::End(end) => Some(end),
        }
    }
}

/// Reads the entries between two points, and checks that they match these points.
fn read_entries(
    body: &[u8],
    from: &RestorePoint,
    to: &RestorePoint,
) -> Result<Vec<LogEntry>, InvalidObject> {
    let rows = unpack(body, SEGMENT_BYTES_MAX)?;
    let rows: Vec<(u64, Bytes)> = mainstay_codec::decode(&rows, SEGMENT_BYTES_MAX)
        .map_err(|_malformed| InvalidObject::Content("has malformed entries"))?;
    let mut last = from.position;
    let mut sequence = from.sequence;
    let mut entries = Vec::with_capacity(rows.len());
    for (term, payload) in rows {
        if term < last.term {
            return Err(InvalidObject::Content(
                "has an entry of an earlier term than the one before",
            ));
        }
        last = LogPosition { index: last.index.saturating_add(1), term };
        sequence = sequence.saturating_add(u64::from(!payload.is_empty()));
        entries.push(LogEntry { index: last.index, term, payload });
    }
    if entries.is_empty() || last != to.position || sequence != to.sequence {
        return Err(InvalidObject::Content("has other entries than its head says"));
    }
    Ok(entries)
}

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
    use mainstay_kv::HighWaterMarks;
    use proptest::{collection::vec, prelude::*};

    use super::*;
    use crate::archive::point::StoreFingerprint;

    const WRITTEN_BY: Identity = Identity { cluster_id: 0x0102, node_id: 3, epoch: 1 };

    fn point(index: u64, term: u64, sequence: u64) -> RestorePoint {
        let state = Some(StoreFingerprint { revision: 5, hash: 6 });
        RestorePoint {
            position: LogPosition { index, term },
            sequence,
            wall_ms: 100 + index,
            state,
        }
    }

    fn segment(payloads: &[&'static [u8]]) -> Segment {
        let entry = |(at, payload): (usize, &&'static [u8])| LogEntry {
            index: 10 + at as u64,
            term: 2,
            payload: Bytes::from_static(payload),
        };
        let entries: Vec<_> = payloads.iter().enumerate().map(entry).collect();
        let commands = payloads.iter().filter(|payload| !payload.is_empty()).count() as u64;
        Segment {
            written_by: WRITTEN_BY,
            number: 7,
            previous: Digest::from_bytes([9; Digest::LEN]),
            unbroken_since: 4,
            from: point(9, 1, 8),
            to: point(9 + entries.len() as u64, 2, 8 + commands),
            content: SegmentContent::Entries(entries),
        }
    }

    fn end() -> Segment {
        let end = ChainEnd {
            successor: 0x0304,
            successor_epoch: 2,
            wall_ms: 200,
            kind: ChainEndKind::Failover,
        };
        let at = point(9, 1, 8);
        Segment { from: at, to: at, content: SegmentContent::End(end), ..segment(&[]) }
    }

    #[test]
    fn golden_bytes_of_a_segment_and_of_an_end() {
        let head = [
            &[7][..],
            &[9; 16],
            &[4],
            // Index, term, sequence, wall time, revision and hash of both points.
            &[9, 1, 8, 109, 1, 5, 6],
            &[11, 2, 9, 111, 1, 5, 6],
        ]
        .concat();
        let entries = [
            &[0][..],
            // Plain, 7 bytes: two entries of term 2, the second one of Raft's own.
            &[0, 7, 0, 0, 0],
            &[2, 2, 2, b'a', b'b', 2, 0],
        ]
        .concat();
        let (bytes, digest) = segment(&[b"ab", b""]).to_bytes();
        assert_eq!(&bytes[..16], b"MAINSTAYASEG\x01\x00\x00\x00");
        let head_len = u32::try_from(head.len() + 1).expect("it is short");
        assert_eq!(bytes[64..68], head_len.to_le_bytes());
        assert_eq!(bytes[68..bytes.len() - 16], [head, entries].concat());
        assert_eq!(bytes[bytes.len() - 16..], *digest.as_bytes());
        assert_eq!(digest, Digest::of(&bytes[..bytes.len() - 16]));

        let (bytes, _digest) = end().to_bytes();
        let same = [9, 1, 8, 109, 1, 5, 6];
        let head = [&[7][..], &[9; 16], &[4], &same, &same, &[1, 251, 4, 3, 2, 200, 0]].concat();
        assert_eq!(bytes[68..bytes.len() - 16], head);
    }

    #[test]
    fn golden_bytes_of_the_end_for_a_new_cluster() {
        let kind = ChainEndKind::NewCluster(HighWaterMarks { sequence: 7, revision: 6 });
        let for_restore = ChainEnd { successor: 5, successor_epoch: 2, wall_ms: 200, kind };
        let (bytes, _digest) =
            Segment { content: SegmentContent::End(for_restore), ..end() }.to_bytes();
        assert_eq!(&bytes[..16], b"MAINSTAYASEG\x02\x00\x00\x00");
        assert!(bytes[..bytes.len() - 16].ends_with(&[1, 5, 2, 200, 3, 7, 6]));
    }

    #[test]
    fn every_flipped_bit_is_found() {
        let (bytes, _digest) = segment(&[b"abcdefgh", b"abcdefgh", b""]).to_bytes();
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(Segment::from_bytes(&damaged).is_err(), "bit {bit} was not noticed");
        }
    }

    #[test]
    fn entries_that_do_not_match_the_head_are_refused() {
        let sound = segment(&[b"a", b"", b"b"]);
        assert!(Segment::from_bytes(&sound.to_bytes().0).is_ok());
        let wrong: [fn(&mut Segment); 6] = [
            |segment| segment.to.position.index += 1,
            |segment| segment.to.position.term += 1,
            |segment| segment.to.sequence += 1,
            |segment| segment.from.position.term = 3,
            |segment| segment.number = 0,
            |segment| segment.unbroken_since = 8,
        ];
        for spoil in wrong {
            let mut segment = sound.clone();
            spoil(&mut segment);
            assert!(Segment::from_bytes(&segment.to_bytes().0).is_err(), "{segment:?}");
        }
        let with_entries = Segment { content: end().content, ..sound };
        assert!(Segment::from_bytes(&with_entries.to_bytes().0).is_err());
    }

    proptest! {
        #[test]
        fn a_segment_round_trips(
            payloads in vec(vec(any::<u8>(), 0..200), 1..50),
            number in 1..u64::MAX,
            wall_ms in any::<u64>(),
            hash in any::<u128>(),
        ) {
            let entry = |(at, payload): (usize, Vec<u8>)| LogEntry {
                index: 10 + at as u64,
                term: 2 + at as u64 / 3,
                payload: payload.into(),
            };
            let entries: Vec<_> = payloads.into_iter().enumerate().map(entry).collect();
            let commands = entries.iter().filter(|entry| !entry.payload.is_empty()).count() as u64;
            let last = entries.last().expect("there is one").position();
            let state = Some(StoreFingerprint { revision: number, hash });
            let segment = Segment {
                number,
                unbroken_since: number,
                to: RestorePoint { position: last, sequence: 8 + commands, wall_ms, state },
                content: SegmentContent::Entries(entries),
                ..segment(&[])
            };
            let (bytes, digest) = segment.to_bytes();
            prop_assert_eq!(Segment::from_bytes(&bytes), Ok((segment, digest)));
        }

        #[test]
        fn any_bytes_are_read_without_a_panic(bytes in vec(any::<u8>(), 0..300)) {
            let _refused = Segment::from_bytes(&bytes);
            // Also inside an object with a valid header and digest.
            let head = (1_u8, bytes.as_slice());
            let forged = seal(FileKind::ArchiveSegment, SEGMENT_FORMAT, WRITTEN_BY, &head, &bytes);
            let _refused = Segment::from_bytes(&forged.0);
        }
    }

    fn next(tail: Option<&ChainTail>, from: u64) -> Segment {
        let entry = LogEntry { index: from + 1, term: 1, payload: Bytes::from_static(b"x") };
        let (before, after) = (point(from, 1, from), point(from + 1, 1, from + 1));
        ChainTail::next(tail, WRITTEN_BY, before, after, vec![entry])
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
