//! The format of a snapshot file.
//!
//! A snapshot consists of a file header, a head, chunks and an end; head, chunks and end are
//! records. Layout of a record, little endian:
//!
//! ```text
//! 0   kind: 1 head, 2 chunk, 3 end,  u8
//!     4 value files,
//!     5 compressed chunk
//! 1   zeros                          3 bytes
//! 4   body length                    u32
//! 8   CRC32C                         u32, of bytes 0..8 and the body, continuing from the record
//!                                    before; the first continues from the file header's
//! 12  body
//! ```
//! So a missing, moved or repeated record breaks the chain of checksums. The body of the head is a
//! [`SnapshotHead`] in the codec's format; the body of a chunk is opaque to this crate. The end is
//! in the last 44 bytes of the file and can be verified without reading the rest; its body:
//!
//! ```text
//! 0   number of chunks               u64
//! 8   bytes of all chunks            u64, not compressed
//! 16  a log frame known as synced    u64, 0 if none was: a proof that it was there
//! 24  number of value files          u32
//! 28  CRC32C of the record, its own chained checksum (bytes 8..12) left out
//! ```
//!
//! A snapshot of format 2 may refer to value files. Their list is the record before the end: the id
//! and the length of each, both u64, and a CRC32C of those, so that it can be verified by itself.
//! In format 3, chunks and the values that they refer to may be compressed as well.

use bytes::{Buf as _, Bytes, BytesMut};
use mainstay_codec::checksum;
use serde::{Deserialize, Serialize};

use crate::{entry::LogPosition, error::corruption::SnapshotFormatError};

/// The format of a snapshot file; each can hold what those before it can.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SnapshotFormat {
    /// It contains all its values.
    SelfContained = 1,
    /// It may refer to value files.
    WithValueFiles = 2,
    /// Its chunks, and the values that they refer to, may be compressed.
    Compressed = 3,
}

/// The newest snapshot format that this program can read.
pub(crate) const SNAPSHOT_FORMAT: u16 = SnapshotFormat::Compressed as u16;

/// The most value files of a snapshot: 64 TiB at their usual size.
const VALUE_FILES_MAX: usize = 1024 * 1024;
/// The length of a record's header.
pub(crate) const SNAPSHOT_RECORD_LEN: usize = 12;
/// The length of the whole end record.
pub(crate) const SNAPSHOT_END_LEN: usize = SNAPSHOT_RECORD_LEN + END_BODY_LEN;
/// The size limit of a chunk in bytes.
pub const SNAPSHOT_CHUNK_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The size limit of the metadata in bytes.
pub const SNAPSHOT_META_BYTES_MAX: usize = 1024 * 1024;

const END_BODY_LEN: usize = 32;
const OWN_CHECKSUM_AT: usize = SNAPSHOT_END_LEN - 4;

/// The body of the first record: what the snapshot covers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotHead {
    /// The last entry that the snapshot covers; `None` for the initial state.
    pub(crate) last: Option<LogPosition>,
    /// The metadata of the layers above.
    pub(crate) meta: Bytes,
}

/// The body of the last record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct SnapshotTrailer {
    pub(crate) chunks: u64,
    pub(crate) bytes: u64,
    pub(crate) synced_frame: u64,
    pub(crate) value_files: u32,
}

/// The header of a record whose body was not read yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RecordHeader {
    pub(crate) kind: SnapshotRecordKind,
    pub(crate) body_len: usize,
    checksum: u32,
}

/// The kind of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SnapshotRecordKind {
    Head = 1,
    Chunk = 2,
    End = 3,
    ValueFiles = 4,
    CompressedChunk = 5,
}

impl SnapshotRecordKind {
    const ALL: [Self; 5] =
        [Self::Head, Self::Chunk, Self::End, Self::ValueFiles, Self::CompressedChunk];

    const fn body_len_max(self) -> usize {
        match self {
            Self::Head => SNAPSHOT_META_BYTES_MAX + 64,
            Self::Chunk | Self::CompressedChunk => SNAPSHOT_CHUNK_BYTES_MAX,
            Self::End => END_BODY_LEN,
            Self::ValueFiles => value_list_len(VALUE_FILES_MAX),
        }
    }
}

impl RecordHeader {
    /// Decodes the record header at the start of `bytes`.
    pub(crate) fn read(bytes: &[u8]) -> Result<Self, SnapshotFormatError> {
        let Some(head) = bytes.first_chunk::<SNAPSHOT_RECORD_LEN>() else {
            return Err(SnapshotFormatError::Length);
        };
        let kind = SnapshotRecordKind::ALL.into_iter().find(|kind| *kind as u8 == head[0]);
        let kind = kind.ok_or(SnapshotFormatError::Kind(head[0]))?;
        let body_len = u32::from_le_bytes([head[4], head[5], head[6], head[7]]) as usize;
        if head[1..4] != [0; 3] || body_len > kind.body_len_max() {
            return Err(SnapshotFormatError::Length);
        }
        let checksum = u32::from_le_bytes([head[8], head[9], head[10], head[11]]);
        Ok(Self { kind, body_len, checksum })
    }

    /// Verifies the body against the checksum chain; returns the chain including this record.
    pub(crate) fn check(&self, chain: u32, body: &[u8]) -> Result<u32, SnapshotFormatError> {
        let head = record_front(self.kind, body.len());
        let computed = checksum(checksum(chain, &head), body);
        if computed == self.checksum {
            Ok(computed)
        } else {
            Err(SnapshotFormatError::Checksum { found: self.checksum, computed })
        }
    }
}

/// The header of a record, and the checksum chain including it.
pub(crate) fn record_header(
    kind: SnapshotRecordKind,
    chain: u32,
    body: &[u8],
) -> ([u8; SNAPSHOT_RECORD_LEN], u32) {
    let front = record_front(kind, body.len());
    let chain = checksum(checksum(chain, &front), body);
    let mut head = [0; SNAPSHOT_RECORD_LEN];
    head[..8].copy_from_slice(&front);
    head[8..].copy_from_slice(&chain.to_le_bytes());
    (head, chain)
}

/// The whole end record.
pub(crate) fn end_record(end: &SnapshotTrailer, chain: u32) -> Bytes {
    let mut record = BytesMut::zeroed(SNAPSHOT_END_LEN);
    record[..8].copy_from_slice(&record_front(SnapshotRecordKind::End, END_BODY_LEN));
    record[12..20].copy_from_slice(&end.chunks.to_le_bytes());
    record[20..28].copy_from_slice(&end.bytes.to_le_bytes());
    record[28..36].copy_from_slice(&end.synced_frame.to_le_bytes());
    record[36..40].copy_from_slice(&end.value_files.to_le_bytes());
    let own = end_checksum(&record);
    record[OWN_CHECKSUM_AT..].copy_from_slice(&own.to_le_bytes());
    let (head, _chain) =
        record_header(SnapshotRecordKind::End, chain, &record[SNAPSHOT_RECORD_LEN..]);
    record[..SNAPSHOT_RECORD_LEN].copy_from_slice(&head);
    record.freeze()
}

/// Decodes and verifies the end record by itself.
pub(crate) fn read_end(record: &[u8]) -> Result<SnapshotTrailer, SnapshotFormatError> {
    let Some(record) = record.first_chunk::<SNAPSHOT_END_LEN>() else {
        return Err(SnapshotFormatError::End);
    };
    let head = RecordHeader::read(record).map_err(|_fault| SnapshotFormatError::End)?;
    let own = &record[OWN_CHECKSUM_AT..];
    if head.kind != SnapshotRecordKind::End
        || head.body_len != END_BODY_LEN
        || own != end_checksum(record).to_le_bytes()
    {
        return Err(SnapshotFormatError::End);
    }
    let mut body = &record[SNAPSHOT_RECORD_LEN..];
    let (chunks, bytes, synced_frame) = (body.get_u64_le(), body.get_u64_le(), body.get_u64_le());
    let value_files = body.get_u32_le();
    if value_files as usize > VALUE_FILES_MAX {
        return Err(SnapshotFormatError::End);
    }
    Ok(SnapshotTrailer { chunks, bytes, synced_frame, value_files })
}

/// The length of the body that lists this many value files.
pub(crate) const fn value_list_len(files: usize) -> usize {
    16 * files + 4
}

/// The body that lists value files, each by its id and its length.
pub(crate) fn value_list(files: impl Iterator<Item = (u64, u64)>) -> Bytes {
    let words = files.flat_map(|(id, len)| [id, len]);
    let mut body: Vec<u8> = words.flat_map(u64::to_le_bytes).collect();
    body.extend(checksum(0, &body).to_le_bytes());
    body.into()
}

/// Decodes and verifies that body by itself.
pub(crate) fn read_value_list(body: &[u8]) -> Result<Vec<(u64, u64)>, SnapshotFormatError> {
    let (list, sum) = body.split_last_chunk().ok_or(SnapshotFormatError::ValueFileList)?;
    if list.len() % 16 != 0 || *sum != checksum(0, list).to_le_bytes() {
        return Err(SnapshotFormatError::ValueFileList);
    }
    let entry = |mut entry: &[u8]| (entry.get_u64_le(), entry.get_u64_le());
    Ok(list.chunks(16).map(entry).collect())
}

fn end_checksum(record: &[u8]) -> u32 {
    checksum(checksum(0, &record[..8]), &record[SNAPSHOT_RECORD_LEN..OWN_CHECKSUM_AT])
}

fn record_front(kind: SnapshotRecordKind, body_len: usize) -> [u8; 8] {
    let len = u32::try_from(body_len).expect("bodies are bounded far below 4 GiB");
    let mut front = [0; 8];
    front[0] = kind as u8;
    front[4..].copy_from_slice(&len.to_le_bytes());
    front
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes_of_a_chunk() {
        let (head, chain) = record_header(SnapshotRecordKind::Chunk, 7, b"abc");
        assert_eq!(head[..8], [2, 0, 0, 0, 3, 0, 0, 0]);
        assert_eq!(head[8..], chain.to_le_bytes());
        assert_eq!(chain, checksum(7, b"\x02\0\0\0\x03\0\0\0abc"));
        let read = RecordHeader::read(&head).expect("reads");
        assert_eq!((read.kind, read.body_len), (SnapshotRecordKind::Chunk, 3));
        assert_eq!(read.check(7, b"abc"), Ok(chain));
        assert!(read.check(8, b"abc").is_err(), "the chain is part of the checksum");
        let (head, _chain) = record_header(SnapshotRecordKind::CompressedChunk, 7, b"abc");
        assert_eq!(head[..8], [5, 0, 0, 0, 3, 0, 0, 0]);
    }

    #[test]
    fn golden_bytes_of_a_head() {
        let head = SnapshotHead {
            last: Some(LogPosition { index: 7, term: 300 }),
            meta: Bytes::from_static(b"ab"),
        };
        let golden = [1, 7, 251, 44, 1, 2, b'a', b'b'];
        assert_eq!(mainstay_codec::encode(&head).expect("encodes"), golden);
        assert_eq!(mainstay_codec::decode::<SnapshotHead>(&golden, 64).expect("decodes"), head);
    }

    #[test]
    fn golden_bytes_of_an_end() {
        let end = SnapshotTrailer { chunks: 2, bytes: 300, synced_frame: 9, value_files: 0 };
        let record = end_record(&end, 7);
        assert_eq!(record.len(), 44);
        assert_eq!(record[..8], [3, 0, 0, 0, 32, 0, 0, 0]);
        assert_eq!(record[12..20], [2, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(record[20..28], [44, 1, 0, 0, 0, 0, 0, 0]);
        assert_eq!(record[28..40], [9, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(read_end(&record), Ok(end));
        let head = RecordHeader::read(&record).expect("reads");
        head.check(7, &record[SNAPSHOT_RECORD_LEN..]).expect("is chained too");
    }

    #[test]
    fn every_flipped_bit_of_an_end_is_noticed() {
        let record = end_record(
            &SnapshotTrailer { chunks: 2, bytes: 300, synced_frame: 9, value_files: 0 },
            7,
        );
        for bit in 0..record.len() * 8 {
            let mut damaged = record.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let whole = RecordHeader::read(&damaged)
                .and_then(|head| head.check(7, &damaged[SNAPSHOT_RECORD_LEN..]));
            assert!(read_end(&damaged).is_err() || whole.is_err(), "bit {bit} was not noticed");
        }
    }

    #[test]
    fn a_body_longer_than_allowed_is_refused_before_it_is_read() {
        let mut head = record_header(SnapshotRecordKind::Chunk, 0, b"").0;
        head[4..8].copy_from_slice(&u32::MAX.to_le_bytes());
        assert_eq!(RecordHeader::read(&head), Err(SnapshotFormatError::Length));
    }
}
