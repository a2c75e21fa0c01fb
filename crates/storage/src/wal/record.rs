//! The records in a frame.
//!
//! Each record is `kind u8, length u32 (little endian), body`. The body of an entry is `index u64,
//! term u64, payload`, encoded by hand so that the payload is copied only once on writing and not
//! at all on reading. The other bodies are small and use [`mainstay_codec`]. Kinds are never
//! renumbered or reused.
//!
//! In a frame, every [`WalRecord::Truncate`] and [`WalRecord::Purge`] precedes the entries, so the
//! entries of a frame have consecutive indexes.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    entry::{LogEntry, LogPosition},
    error::corruption::RecordError,
};

/// The length of a record's header.
pub(crate) const RECORD_HEADER_LEN: usize = 5;
/// The length of index and term in an entry's body.
const ENTRY_HEADER_LEN: usize = 16;
/// The size limit of the bodies that use the codec.
const SMALL_BODY_MAX: usize = 256;

/// A change of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum WalRecord {
    /// The state of the log when the segment was started: the first record of each segment.
    Base(SegmentStartState),
    /// One entry.
    Entry(LogEntry),
    /// Truncates the log after this position; `None`: after the purge point.
    Truncate(Option<LogPosition>),
    /// Purges the log up to this position, or completely if the log does not contain it.
    Purge(LogPosition),
    /// The commit index as the layers above reported it. It follows the entry that it names.
    Committed(LogPosition),
}

/// The state of the log at the start of a segment, so that earlier segments can be removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SegmentStartState {
    /// The last frame before the segment; `None` in the first segment of a directory.
    pub(crate) predecessor: Option<LogEnd>,
    pub(crate) purged: Option<LogPosition>,
    pub(crate) last: Option<LogPosition>,
    pub(crate) committed: Option<LogPosition>,
}

/// The end of the log in an older segment. Later frames in that segment are ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogEnd {
    pub(crate) segment: u64,
    pub(crate) sequence: u64,
    /// The end of the last valid frame, as an offset.
    pub(crate) end: u64,
    pub(crate) checksum: u32,
}

const KIND_BASE: u8 = 1;
const KIND_ENTRY: u8 = 2;
const KIND_TRUNCATE: u8 = 3;
const KIND_PURGE: u8 = 4;
const KIND_COMMITTED: u8 = 5;

impl WalRecord {
    /// An upper bound of the encoded length of all records other than entries.
    pub(crate) const SMALL_LEN_MAX: usize = 128;

    /// An upper bound of the bytes that [`WalRecord::write`] appends.
    pub(crate) fn len_max(&self) -> usize {
        match self {
            Self::Entry(entry) => entry_record_len(entry),
            Self::Base(_) | Self::Truncate(_) | Self::Purge(_) | Self::Committed(_) => {
                Self::SMALL_LEN_MAX
            }
        }
    }

    /// Appends the record to a frame's payload.
    pub(crate) fn write(&self, payload: &mut Vec<u8>) {
        match self {
            Self::Base(base) => write_small(KIND_BASE, base, payload),
            Self::Entry(entry) => write_entry(entry, payload),
            Self::Truncate(last) => write_small(KIND_TRUNCATE, last, payload),
            Self::Purge(upto) => write_small(KIND_PURGE, upto, payload),
            Self::Committed(committed) => write_small(KIND_COMMITTED, committed, payload),
        }
    }

    /// Takes the next record off a frame's payload; an entry's payload is not copied.
    pub(crate) fn read(payload: &mut Bytes) -> Result<Self, RecordError> {
        if payload.len() < RECORD_HEADER_LEN {
            return Err(RecordError::Short);
        }
        let head = payload.split_to(RECORD_HEADER_LEN);
        let kind = head[0];
        let len = u32::from_le_bytes([head[1], head[2], head[3], head[4]]) as usize;
        if payload.len() < len {
            return Err(RecordError::Short);
        }
        let body = payload.split_to(len);
        match kind {
            KIND_BASE => Ok(Self::Base(read_small(kind, &body)?)),
            KIND_ENTRY => read_entry(body).map(Self::Entry),
            KIND_TRUNCATE => Ok(Self::Truncate(read_small(kind, &body)?)),
            KIND_PURGE => Ok(Self::Purge(read_small(kind, &body)?)),
            KIND_COMMITTED => Ok(Self::Committed(read_small(kind, &body)?)),
            unknown => Err(RecordError::Kind(unknown)),
        }
    }
}

/// The payload of an *end mark*: a frame that changes nothing, but proves that the one before it was
/// synced and says where the log ends. It truncates the log at its end.
pub(crate) fn end_mark(last: LogPosition, committed: Option<LogPosition>) -> Vec<u8> {
    let mut payload = Vec::new();
    WalRecord::Truncate(Some(last)).write(&mut payload);
    if let Some(committed) = committed {
        WalRecord::Committed(committed).write(&mut payload);
    }
    payload
}

/// Decodes all records of a frame's payload.
pub(crate) fn read_records(mut payload: Bytes) -> Result<Vec<WalRecord>, RecordError> {
    let mut records = Vec::new();
    while !payload.is_empty() {
        records.push(WalRecord::read(&mut payload)?);
    }
    Ok(records)
}

/// The length of an entry's record in a frame.
pub(crate) const fn entry_record_len(entry: &LogEntry) -> usize {
    RECORD_HEADER_LEN + ENTRY_HEADER_LEN + entry.payload.len()
}

fn write_entry(entry: &LogEntry, payload: &mut Vec<u8>) {
    write_header(KIND_ENTRY, ENTRY_HEADER_LEN + entry.payload.len(), payload);
    payload.extend_from_slice(&entry.index.to_le_bytes());
    payload.extend_from_slice(&entry.term.to_le_bytes());
    payload.extend_from_slice(&entry.payload);
}

fn read_entry(mut body: Bytes) -> Result<LogEntry, RecordError> {
    let Some((index, rest)) = body.split_first_chunk() else { return Err(RecordError::Short) };
    let Some((term, _payload)) = rest.split_first_chunk() else { return Err(RecordError::Short) };
    let (index, term) = (u64::from_le_bytes(*index), u64::from_le_bytes(*term));
    Ok(LogEntry { index, term, payload: body.split_off(ENTRY_HEADER_LEN) })
}

fn write_small<T: Serialize>(kind: u8, body: &T, payload: &mut Vec<u8>) {
    let body = mainstay_codec::encode(body).expect("the small records have no sequences");
    write_header(kind, body.len(), payload);
    payload.extend_from_slice(&body);
}

fn read_small<T: for<'de> Deserialize<'de>>(kind: u8, body: &[u8]) -> Result<T, RecordError> {
    mainstay_codec::decode(body, SMALL_BODY_MAX).map_err(|_malformed| RecordError::Body(kind))
}

fn write_header(kind: u8, len: usize, payload: &mut Vec<u8>) {
    let len = u32::try_from(len).expect("an entry is far below 4 GiB: appends are checked");
    payload.push(kind);
    payload.extend_from_slice(&len.to_le_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: LogPosition = LogPosition { index: 7, term: 3 };

    fn samples() -> Vec<(WalRecord, &'static [u8])> {
        let base = SegmentStartState {
            predecessor: Some(LogEnd { segment: 1, sequence: 2, end: 1024, checksum: 255 }),
            purged: None,
            last: Some(AT),
            committed: Some(AT),
        };
        let entry = LogEntry { index: 7, term: 3, payload: Bytes::from_static(b"ab") };
        vec![
            (
                WalRecord::Base(base),
                &[1, 16, 0, 0, 0, 1, 1, 2, 251, 0, 4, 251, 255, 0, 0, 1, 7, 3, 1, 7, 3],
            ),
            (
                WalRecord::Entry(entry),
                &[2, 18, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, b'a', b'b'],
            ),
            (WalRecord::Truncate(Some(AT)), &[3, 3, 0, 0, 0, 1, 7, 3]),
            (WalRecord::Truncate(None), &[3, 1, 0, 0, 0, 0]),
            (WalRecord::Purge(AT), &[4, 2, 0, 0, 0, 7, 3]),
            (WalRecord::Committed(AT), &[5, 2, 0, 0, 0, 7, 3]),
        ]
    }

    #[test]
    fn golden_bytes_of_every_record() {
        for (record, golden) in samples() {
            let mut payload = Vec::new();
            record.write(&mut payload);
            assert_eq!(payload, golden, "{record:?}");
            assert!(payload.len() <= record.len_max());
            assert_eq!(read_records(Bytes::from_static(golden)), Ok(vec![record]));
        }
    }

    #[test]
    fn golden_bytes_of_an_end_mark() {
        assert_eq!(end_mark(AT, Some(AT)), [3, 3, 0, 0, 0, 1, 7, 3, 5, 2, 0, 0, 0, 7, 3]);
    }

    #[test]
    fn every_prefix_of_a_record_is_refused() {
        for (record, golden) in samples() {
            for end in 1..golden.len() {
                assert!(read_records(Bytes::from_static(&golden[..end])).is_err(), "{record:?}");
            }
        }
    }

    #[test]
    fn an_unknown_kind_is_named() {
        assert_eq!(read_records(Bytes::from_static(&[9, 0, 0, 0, 0])), Err(RecordError::Kind(9)));
    }
}
