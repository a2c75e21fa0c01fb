//! A segment: a file of the log, with its name, its header sector and its reader.
//!
//! A new segment is created under a temporary name, preallocated as zeros, given its header,
//! synced, and only then renamed to `log-<id>`. So a file with that name has a valid header after any
//! power loss. Ids increase and are never reused. The header sector, little endian:
//!
//! ```text
//! 0    file header, kind "WAL "   64 bytes
//! 64   segment id                 u64
//! 72   salt                       u64, random; part of every frame's checksum
//! 80   zeros
//! 508  CRC32C of bytes 0..508     u32; the seed of the frames' checksums
//! ```
//!
//! Frames follow, each at a multiple of 512; after the last one the file contains zeros.

use std::{collections::BTreeSet, io, ops::Range, sync::Arc};

use bytes::{Bytes, BytesMut};
use mainstay_codec::{FileKind, checksum};
use mainstay_world::{Disk, FileId};

use crate::{
    disk::{SECTOR_LEN, lenient_read::read_leniently},
    error::corruption::{FrameError, SegmentHeaderError},
    identity::Identity,
    wal::frame::{FRAME_HEADER_LEN, FrameHeader},
};

/// The newest segment format that this program can read; it writes this format.
pub(crate) const SEGMENT_FORMAT: u16 = 1;
/// The offset of the first frame.
pub(crate) const FRAMES_AT: u64 = SECTOR_LEN as u64;

const PREFIX: &str = "log-";
const CHECKSUM_AT: usize = SECTOR_LEN - 4;
/// The size of reads from the disk, in bytes.
const WINDOW_LEN: usize = 1024 * 1024;
const ZEROS: [u8; SECTOR_LEN] = [0; SECTOR_LEN];

/// The name of a segment's file.
pub(crate) fn segment_name(id: u64) -> String {
    format!("{PREFIX}{id:020}")
}

/// The id of the segment with this file name.
pub(crate) fn segment_id(name: &str) -> Option<u64> {
    let id = name.strip_prefix(PREFIX)?.parse().ok()?;
    (segment_name(id) == name).then_some(id)
}

/// The header sector of a segment, and the seed of its frames' checksums.
pub(crate) fn segment_header(identity: &Identity, id: u64, salt: u64) -> (Bytes, u32) {
    let mut sector = BytesMut::zeroed(SECTOR_LEN);
    let header = identity.header(FileKind::LogSegment, SEGMENT_FORMAT).to_bytes();
    sector[..header.len()].copy_from_slice(&header);
    sector[64..72].copy_from_slice(&id.to_le_bytes());
    sector[72..80].copy_from_slice(&salt.to_le_bytes());
    let seed = checksum(0, &sector[..CHECKSUM_AT]);
    sector[CHECKSUM_AT..].copy_from_slice(&seed.to_le_bytes());
    (sector.freeze(), seed)
}

/// Verifies a header sector and returns the seed of the frames' checksums.
pub(crate) fn read_segment_header(
    sector: &Bytes,
    identity: &Identity,
    id: u64,
) -> Result<u32, SegmentHeaderError> {
    identity.check(sector, FileKind::LogSegment, SEGMENT_FORMAT)?;
    let (Some(found), Some(sum), Some(name)) = (
        sector.get(..CHECKSUM_AT),
        sector.get(CHECKSUM_AT..).and_then(|sum| sum.first_chunk()),
        sector.get(64..).and_then(|id| id.first_chunk()),
    ) else {
        return Err(SegmentHeaderError::Damaged);
    };
    let seed = u32::from_le_bytes(*sum);
    if checksum(0, found) != seed {
        return Err(SegmentHeaderError::Damaged);
    }
    let named = u64::from_le_bytes(*name);
    if named != id {
        return Err(SegmentHeaderError::OtherSegment(named));
    }
    Ok(seed)
}

/// What the seed is if the damage of a header sector has spared its checksum, or all but that.
pub(crate) fn possible_seeds(sector: &[u8]) -> Vec<u32> {
    let Some((found, sum)) = sector.split_last_chunk() else { return Vec::new() };
    vec![u32::from_le_bytes(*sum), checksum(0, found)]
}

/// Reads a segment sequentially through a buffer.
pub(crate) struct SegmentReader {
    disk: Arc<dyn Disk>,
    file: FileId,
    len: u64,
    seed: u32,
    window_at: u64,
    window: Bytes,
    /// If set, sectors that cannot be read are collected here and count as garbage.
    unreadable: Option<BTreeSet<u64>>,
}

/// A valid frame.
#[derive(Debug)]
pub(crate) struct Frame {
    pub(crate) head: FrameHeader,
    pub(crate) payload: Bytes,
}

impl SegmentReader {
    pub(crate) const fn new(disk: Arc<dyn Disk>, file: FileId, len: u64, seed: u32) -> Self {
        Self { disk, file, len, seed, window_at: 0, window: Bytes::new(), unreadable: None }
    }

    /// The same reader, for which sectors that cannot be read are garbage instead of an error.
    pub(crate) fn lenient(self) -> Self {
        Self { unreadable: Some(BTreeSet::new()), ..self }
    }

    /// Whether a lenient reader has failed to read a sector that begins within `range`.
    pub(crate) fn has_unreadable(&self, range: Range<u64>) -> bool {
        self.unreadable.as_ref().is_some_and(|unreadable| unreadable.range(range).next().is_some())
    }

    pub(crate) const fn len(&self) -> u64 {
        self.len
    }

    /// Bytes `offset..offset + len`, fewer only at the end of the file.
    async fn bytes(&mut self, offset: u64, len: usize) -> io::Result<Bytes> {
        let left = usize::try_from(self.len.saturating_sub(offset)).unwrap_or(usize::MAX);
        let len = len.min(left);
        let within = offset.checked_sub(self.window_at).and_then(|at| usize::try_from(at).ok());
        if let Some(at) = within
            && let Some(end) = at.checked_add(len)
            && end <= self.window.len()
        {
            return Ok(self.window.slice(at..end));
        }
        let wanted = len.max(WINDOW_LEN).min(left);
        self.window = match &mut self.unreadable {
            Some(unreadable) => {
                let range = offset..offset + wanted as u64;
                read_leniently(&self.disk, self.file, range, unreadable).await?
            }
            None => self.disk.read_at(self.file, offset, wanted).await?,
        };
        self.window_at = offset;
        if self.window.len() < len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(self.window.slice(..len))
    }

    /// Reads the frame at `offset` and verifies its position, length and checksum. The caller
    /// checks that it follows the previous frame.
    pub(crate) async fn frame(
        &mut self,
        segment: u64,
        offset: u64,
    ) -> io::Result<Result<Frame, FrameError>> {
        let head = self.bytes(offset, FRAME_HEADER_LEN).await?;
        let head = match FrameHeader::read(&head) {
            Ok(head) => head,
            Err(fault) => return Ok(Err(fault)),
        };
        if head.position.segment != segment || head.position.offset != offset {
            return Ok(Err(FrameError::Misplaced));
        }
        if head.frame_len() as u64 > self.len.saturating_sub(offset) {
            return Ok(Err(FrameError::Length));
        }
        let frame = self.bytes(offset, head.frame_len()).await?;
        Ok(head.payload(&frame, self.seed).map(|payload| Frame { head, payload }))
    }

    /// Examines the rest of the file from `from`, where there is no valid frame.
    pub(crate) async fn rest(
        &mut self,
        segment: u64,
        from: u64,
    ) -> io::Result<BytesAfterLastFrame> {
        let mut rest = BytesAfterLastFrame { used: false, frame_at: None };
        let mut offset = from;
        while offset < self.len {
            let sector = self.bytes(offset, SECTOR_LEN).await?;
            if sector[..] != ZEROS[..sector.len()] {
                rest.used = true;
                if self.frame(segment, offset).await?.is_ok() {
                    rest.frame_at = Some(offset);
                    return Ok(rest);
                }
            }
            offset += SECTOR_LEN as u64;
        }
        Ok(rest)
    }
}

/// The content of a segment after its last frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BytesAfterLastFrame {
    /// Whether there is anything but zeros.
    pub(crate) used: bool,
    /// The offset of a valid frame, if there is one.
    pub(crate) frame_at: Option<u64>,
}

/// The segment that is being written.
#[derive(Debug)]
pub(crate) struct ActiveSegment {
    pub(crate) id: u64,
    pub(crate) name: String,
    pub(crate) file: FileId,
    pub(crate) len: u64,
    /// The seed of its frames' checksums.
    pub(crate) seed: u32,
    /// The offset of the next frame.
    pub(crate) offset: u64,
}

/// An empty segment that is ready for use.
#[derive(Debug)]
pub(crate) struct SpareSegment {
    pub(crate) id: u64,
    /// Opened on the log's I/O queue.
    pub(crate) file: FileId,
    pub(crate) len: u64,
    pub(crate) seed: u32,
}

/// A segment on disk.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SegmentInfo {
    pub(crate) id: u64,
    /// The seed of its frames' checksums.
    pub(crate) seed: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    const OURS: Identity = Identity { cluster_id: 7, node_id: 3, epoch: 1 };

    #[test]
    fn names_and_ids_agree() {
        assert_eq!(segment_name(12), "log-00000000000000000012");
        assert_eq!(segment_id("log-00000000000000000012"), Some(12));
        for foreign in
            ["log-12", "log-00000000000000000012.tmp", "vote-1", "log-+0000000000000000012"]
        {
            assert_eq!(segment_id(foreign), None, "{foreign}");
        }
    }

    #[test]
    fn golden_bytes_of_a_first_sector() {
        let (sector, seed) = segment_header(&OURS, 2, 0x0102_0304_0506_0708);
        assert_eq!(sector.len(), 512);
        assert_eq!(&sector[..14], b"MAINSTAYWAL \x01\x00");
        assert_eq!(sector[64..80], [2, 0, 0, 0, 0, 0, 0, 0, 8, 7, 6, 5, 4, 3, 2, 1]);
        assert!(sector[80..508].iter().all(|byte| *byte == 0));
        assert_eq!(sector[508..], seed.to_le_bytes());
        assert_eq!(read_segment_header(&sector, &OURS, 2), Ok(seed));
        assert_eq!(
            read_segment_header(&sector, &OURS, 3),
            Err(SegmentHeaderError::OtherSegment(2))
        );
    }

    #[test]
    fn every_flipped_bit_of_a_first_sector_is_refused() {
        let (sector, _seed) = segment_header(&OURS, 2, 9);
        for bit in 0..sector.len() * 8 {
            let mut damaged = sector.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(read_segment_header(&damaged.into(), &OURS, 2).is_err(), "bit {bit}");
        }
    }
}
