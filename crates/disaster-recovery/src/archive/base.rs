//! A base: a snapshot of the store in the archive, from which a restore starts.
//!
//! Its content is written first, in parts of bounded size, and the object that lists them last. So
//! a base that can be found is complete.
//!
//! A part is, compressed, a list of chunks of the store's snapshot, each a length (u32, little
//! endian) and that many bytes.

use bytes::{Bytes, BytesMut};
use mainstay_codec::FileKind;
use mainstay_storage::Identity;
use serde::{Deserialize, Serialize};

use crate::archive::{
    compression::{pack, unpack},
    digest::Digest,
    object_frame::{InvalidObject, open, seal},
    object_names::BaseSnapshotName,
    point::RestorePoint,
};

/// The newest format of bases that this program reads, and the one that it writes.
const BASE_FORMAT: u16 = 1;

/// The largest list of parts in bytes: enough for bases of 150 GiB.
pub(crate) const BASE_BYTES_MAX: usize = 1024 * 1024;

/// A part ends with the chunk that makes it this large.
pub(crate) const PART_BYTES: usize = 4 * 1024 * 1024;

/// The largest part in bytes: it may end with a chunk of the largest size.
pub(crate) const PART_BYTES_MAX: usize =
    PART_BYTES + mainstay_storage::SNAPSHOT_CHUNK_BYTES_MAX + 1024;

/// The description of a base: its point in the history and its list of parts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BaseSnapshot {
    /// The node that wrote it, its cluster and its epoch.
    pub written_by: Identity,
    /// Its name.
    pub name: BaseSnapshotName,
    /// The point whose state it holds; its revision and hash are known.
    pub at: RestorePoint,
    /// The first segment that can have entries after the base.
    pub next_segment: u64,
    /// Its content.
    pub parts: Vec<BaseSnapshotPart>,
}

/// A part of a base.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BaseSnapshotPart {
    /// The length of the object.
    pub bytes: u32,
    /// The digest of the object.
    pub digest: Digest,
}

#[derive(Serialize, Deserialize)]
struct BaseHeader {
    upload: u32,
    at: RestorePoint,
    next_segment: u64,
    parts: Vec<BaseSnapshotPart>,
}

impl BaseSnapshot {
    /// The bytes of the object.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let Self { name, at, next_segment, .. } = *self;
        let head = BaseHeader { upload: name.upload, at, next_segment, parts: self.parts.clone() };
        seal(FileKind::ArchiveBase, BASE_FORMAT, self.written_by, &head, &[]).0
    }

    /// Reads and verifies the description of a base.
    ///
    /// # Errors
    /// [`InvalidObject`]; it never panics, whatever the bytes are.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, InvalidObject> {
        let opened = open::<BaseHeader>(bytes, FileKind::ArchiveBase, BASE_FORMAT)?;
        let BaseHeader { upload, at, next_segment, parts } = opened.head;
        if at.state.is_none() || !opened.body.is_empty() || next_segment == 0 || parts.is_empty() {
            return Err(InvalidObject::Content("is not a base"));
        }
        let name = BaseSnapshotName { index: at.position.index, wall_ms: at.wall_ms, upload };
        Ok(Self { written_by: opened.written_by, name, at, next_segment, parts })
    }

    /// The length of all its parts in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.parts.iter().map(|part| u64::from(part.bytes)).sum()
    }
}

/// Groups the chunks of a snapshot into parts.
#[derive(Default)]
pub(crate) struct SnapshotPartBuffer {
    content: BytesMut,
}

impl SnapshotPartBuffer {
    /// Adds a chunk; returns the content of a part once it is large enough.
    ///
    /// # Panics
    /// If the chunk is larger than 4 GiB.
    pub(crate) fn push(&mut self, chunk: &[u8]) -> Option<Bytes> {
        let len = u32::try_from(chunk.len()).expect("chunks are bounded by storage");
        self.content.extend_from_slice(&len.to_le_bytes());
        self.content.extend_from_slice(chunk);
        if self.content.len() >= PART_BYTES { self.finish() } else { None }
    }

    /// The content of the last part, unless it is empty.
    pub(crate) fn finish(&mut self) -> Option<Bytes> {
        (!self.content.is_empty()).then(|| self.content.split().freeze())
    }
}

impl BaseSnapshotPart {
    /// A part with this content, and the bytes of its object.
    pub(crate) fn pack(content: &[u8]) -> (Self, Bytes) {
        let bytes = pack(content);
        let len = u32::try_from(bytes.len()).expect("parts are bounded");
        (Self { bytes: len, digest: Digest::of(&bytes) }, bytes.into())
    }

    /// The chunks in the object of this part.
    pub(crate) fn chunks(&self, object: &[u8]) -> Result<Vec<Bytes>, InvalidObject> {
        let computed = Digest::of(object);
        if computed != self.digest {
            return Err(InvalidObject::Digest { found: self.digest, computed });
        }
        let mut content = Bytes::from(unpack(object, PART_BYTES_MAX)?);
        let mut chunks = Vec::new();
        while let Some(len) = content.first_chunk::<4>() {
            let len = u32::from_le_bytes(*len) as usize;
            if content.len() - 4 < len {
                break;
            }
            let mut chunk = content.split_to(4 + len);
            chunks.push(chunk.split_off(4));
        }
        if content.is_empty() { Ok(chunks) } else { Err(InvalidObject::Content("is cut short")) }
    }
}

#[cfg(test)]
mod tests {
    use mainstay_storage::LogPosition;

    use super::*;
    use crate::archive::point::StoreFingerprint;

    fn base() -> BaseSnapshot {
        let position = LogPosition { index: 9, term: 2 };
        let state = Some(StoreFingerprint { revision: 5, hash: 6 });
        BaseSnapshot {
            written_by: Identity { cluster_id: 1, node_id: 2, epoch: 3 },
            name: BaseSnapshotName { index: 9, wall_ms: 100, upload: 7 },
            at: RestorePoint { position, sequence: 8, wall_ms: 100, state },
            next_segment: 4,
            parts: vec![BaseSnapshotPart {
                bytes: 3,
                digest: Digest::from_bytes([1; Digest::LEN]),
            }],
        }
    }

    #[test]
    fn golden_bytes_of_a_base() {
        let bytes = base().to_bytes();
        assert_eq!(&bytes[..16], b"MAINSTAYABAS\x01\x00\x00\x00");
        let head = [&[7, 9, 2, 8, 100, 1, 5, 6, 4, 1, 3][..], &[1; 16]].concat();
        assert_eq!(bytes[68..bytes.len() - 16], head);
        assert_eq!(BaseSnapshot::from_bytes(&bytes), Ok(base()));
    }

    #[test]
    fn every_flipped_bit_is_found() {
        let bytes = base().to_bytes();
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(BaseSnapshot::from_bytes(&damaged).is_err(), "bit {bit} was not noticed");
        }
    }

    #[test]
    fn chunks_round_trip_through_parts_and_damage_is_detected() {
        let chunks: Vec<Bytes> = (0..40_u8).map(|at| vec![at; 300_000].into()).collect();
        let mut buffer = SnapshotPartBuffer::default();
        let mut parts: Vec<Bytes> = chunks.iter().filter_map(|chunk| buffer.push(chunk)).collect();
        parts.extend(buffer.finish());
        assert_eq!(parts.len(), 3);
        assert_eq!(buffer.finish(), None);
        let mut read = Vec::new();
        for content in &parts {
            let (part, bytes) = BaseSnapshotPart::pack(content);
            read.extend(part.chunks(&bytes).expect("it is sound"));
            let mut damaged = bytes.to_vec();
            damaged[bytes.len() / 2] ^= 1;
            assert!(part.chunks(&damaged).is_err());
        }
        assert_eq!(read, chunks);
    }
}
