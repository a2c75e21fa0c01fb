//! The whole state in one file, as `mainstay snapshot save` writes it.
//!
//! ```text
//! 0    file header: kind SAVE, format, cluster, node, epoch      64 bytes
//! 64   index and term of the last entry in the state             2 x u64, little endian
//! 80   chunks of the store's snapshot, each its length (u32, not 0) and its bytes
//! ..   0                                                          u32
//! ..   digest of everything before                                16 bytes
//! ```
//!
//! Both directions work on a stream: a node writes the file while it reads its snapshot, and a
//! reader takes pieces of any size. At most one chunk is held in memory. The content of the chunks
//! is defined and verified by `mainstay_kv`.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use mainstay_codec::{FILE_HEADER_LEN, FileHeader, FileHeaderError, FileKind};
use mainstay_storage::{Identity, LogPosition, SNAPSHOT_CHUNK_BYTES_MAX};
use xxhash_rust::xxh3::Xxh3;

use crate::archive::digest::Digest;

/// The newest format that this program reads, and the one that it writes.
const SNAPSHOT_FILE_FORMAT: u16 = 1;

const HEAD_LEN: usize = FILE_HEADER_LEN + 16;
const LENGTH_LEN: usize = 4;

/// The magic bytes that identify such a file.
pub const SNAPSHOT_FILE_MAGIC: &[u8; 12] = b"MAINSTAYSAVE";

/// The origin of the state in the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotFileHead {
    /// The node that wrote it, its cluster and its epoch.
    pub written_by: Identity,
    /// The last entry in the state.
    pub last: LogPosition,
}

/// A part of the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SnapshotFilePart {
    /// The first part.
    Head(SnapshotFileHead),
    /// A chunk, for [`StoreRestorer::push`](mainstay_kv::StoreRestorer::push).
    Chunk(Bytes),
    /// The end: everything before had this digest.
    End(Digest),
}

/// Bytes that are not a snapshot file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotFileError {
    /// Another kind of file, or one of a newer version.
    #[error(transparent)]
    Header(#[from] FileHeaderError),
    /// A chunk over the maximum length.
    #[error("it is damaged: a chunk of {len} bytes")]
    Length {
        /// The stated length.
        len: usize,
    },
    /// The bytes are not those that were written.
    #[error("it is damaged: its digest is {computed}, and it says {stated}")]
    Digest {
        /// The stored digest.
        stated: Digest,
        /// The digest computed from the bytes.
        computed: Digest,
    },
    /// There are bytes after the end.
    #[error("it has bytes after its end")]
    Surplus,
    /// The end is missing.
    #[error("it is not complete: it ends after {bytes} bytes")]
    CutShort {
        /// The bytes found.
        bytes: u64,
    },
}

/// Produces the bytes of a file.
pub struct SnapshotFileWriter {
    digest: Xxh3,
}

impl SnapshotFileWriter {
    /// Starts a file; returns its first bytes.
    #[must_use]
    pub fn begin(head: &SnapshotFileHead) -> (Self, Bytes) {
        let header = head.written_by.header(FileKind::SavedState, SNAPSHOT_FILE_FORMAT);
        let mut bytes = BytesMut::with_capacity(HEAD_LEN);
        bytes.put_slice(&header.to_bytes());
        bytes.put_u64_le(head.last.index);
        bytes.put_u64_le(head.last.term);
        let mut writer = Self { digest: Xxh3::new() };
        writer.digest.update(&bytes);
        (writer, bytes.freeze())
    }

    /// The bytes of the next chunk.
    ///
    /// # Panics
    /// If the chunk is empty, or larger than storage allows.
    pub fn chunk(&mut self, chunk: &[u8]) -> Bytes {
        assert!(
            (1..=SNAPSHOT_CHUNK_BYTES_MAX).contains(&chunk.len()),
            "the store makes chunks of bounded size"
        );
        let len = u32::try_from(chunk.len()).expect("the bound is below 4 GiB");
        let mut bytes = BytesMut::with_capacity(LENGTH_LEN + chunk.len());
        bytes.put_u32_le(len);
        bytes.put_slice(chunk);
        self.digest.update(&bytes);
        bytes.freeze()
    }

    /// The last bytes.
    #[must_use]
    pub fn finish(mut self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(LENGTH_LEN + Digest::LEN);
        bytes.put_u32_le(0);
        self.digest.update(&bytes);
        bytes.put_slice(digest_of(&self.digest).as_bytes());
        bytes.freeze()
    }
}

/// Parses a file incrementally, as its bytes arrive.
#[derive(Default)]
pub struct SnapshotFileReader {
    /// The bytes that were not read yet.
    rest: BytesMut,
    digest: Xxh3,
    /// All bytes so far.
    bytes: u64,
    state: SnapshotFileReaderState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum SnapshotFileReaderState {
    #[default]
    Head,
    Chunks,
    Digest,
    Ended,
}

impl SnapshotFileReader {
    /// A reader that expects the first byte.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds the next bytes. Call [`Self::next`] until it returns `None` before adding more.
    pub fn push(&mut self, bytes: &[u8]) {
        self.bytes += bytes.len() as u64;
        self.rest.extend_from_slice(bytes);
    }

    /// The next part; `None` if more bytes are needed, or after the end.
    ///
    /// # Errors
    /// [`SnapshotFileError`]; nothing of the file may be used then.
    #[expect(clippy::should_implement_trait, reason = "more may follow after `None`")]
    pub fn next(&mut self) -> Result<Option<SnapshotFilePart>, SnapshotFileError> {
        match self.state {
            SnapshotFileReaderState::Head => self.head(),
            SnapshotFileReaderState::Chunks => self.chunk(),
            SnapshotFileReaderState::Digest => self.end(),
            SnapshotFileReaderState::Ended if self.rest.is_empty() => Ok(None),
            SnapshotFileReaderState::Ended => Err(SnapshotFileError::Surplus),
        }
    }

    /// Checks that the end was reached.
    ///
    /// # Errors
    /// [`SnapshotFileError`].
    pub fn finish(self) -> Result<(), SnapshotFileError> {
        match self.state {
            SnapshotFileReaderState::Ended if self.rest.is_empty() => Ok(()),
            SnapshotFileReaderState::Ended => Err(SnapshotFileError::Surplus),
            _unfinished => Err(SnapshotFileError::CutShort { bytes: self.bytes }),
        }
    }

    fn head(&mut self) -> Result<Option<SnapshotFilePart>, SnapshotFileError> {
        let Some(bytes) = self.rest.first_chunk::<HEAD_LEN>() else { return Ok(None) };
        let header = FileHeader::from_bytes(bytes, FileKind::SavedState, SNAPSHOT_FILE_FORMAT)?;
        let mut position = &bytes[FILE_HEADER_LEN..];
        let last = LogPosition { index: position.get_u64_le(), term: position.get_u64_le() };
        let written_by = Identity::of(&header);
        self.take(HEAD_LEN);
        self.state = SnapshotFileReaderState::Chunks;
        Ok(Some(SnapshotFilePart::Head(SnapshotFileHead { written_by, last })))
    }

    fn chunk(&mut self) -> Result<Option<SnapshotFilePart>, SnapshotFileError> {
        let Some(len) = self.rest.first_chunk::<LENGTH_LEN>() else { return Ok(None) };
        let len = u32::from_le_bytes(*len) as usize;
        if len == 0 {
            self.take(LENGTH_LEN);
            self.state = SnapshotFileReaderState::Digest;
            return self.end();
        }
        if len > SNAPSHOT_CHUNK_BYTES_MAX {
            return Err(SnapshotFileError::Length { len });
        }
        if self.rest.len() < LENGTH_LEN + len {
            return Ok(None);
        }
        let chunk = self.take(LENGTH_LEN + len).slice(LENGTH_LEN..);
        Ok(Some(SnapshotFilePart::Chunk(chunk)))
    }

    fn end(&mut self) -> Result<Option<SnapshotFilePart>, SnapshotFileError> {
        let Some(stated) = self.rest.first_chunk::<{ Digest::LEN }>() else { return Ok(None) };
        let (stated, computed) = (Digest::from_bytes(*stated), digest_of(&self.digest));
        if stated != computed {
            return Err(SnapshotFileError::Digest { stated, computed });
        }
        let _read = self.rest.split_to(Digest::LEN);
        self.state = SnapshotFileReaderState::Ended;
        Ok(Some(SnapshotFilePart::End(computed)))
    }

    /// Takes bytes that the digest covers.
    fn take(&mut self, len: usize) -> Bytes {
        let bytes = self.rest.split_to(len).freeze();
        self.digest.update(&bytes);
        bytes
    }
}

fn digest_of(hasher: &Xxh3) -> Digest {
    Digest::from_bytes(hasher.digest128().to_be_bytes())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HEAD: SnapshotFileHead = SnapshotFileHead {
        written_by: Identity { cluster_id: 1, node_id: 2, epoch: 3 },
        last: LogPosition { index: 9, term: 4 },
    };

    fn file(chunks: &[Vec<u8>]) -> Vec<u8> {
        let (mut writer, first) = SnapshotFileWriter::begin(&HEAD);
        let mut file = first.to_vec();
        chunks.iter().for_each(|chunk| file.extend(writer.chunk(chunk)));
        file.extend(writer.finish());
        file
    }

    /// The parts of a file that arrives in pieces of `step` bytes.
    fn read(file: &[u8], step: usize) -> Result<Vec<SnapshotFilePart>, SnapshotFileError> {
        let mut reader = SnapshotFileReader::new();
        let mut parts = Vec::new();
        for piece in file.chunks(step.max(1)) {
            reader.push(piece);
            while let Some(part) = reader.next()? {
                parts.push(part);
            }
        }
        reader.finish()?;
        Ok(parts)
    }

    #[test]
    fn golden_bytes_of_a_file() {
        let file = file(&[b"abc".to_vec()]);
        assert_eq!(&file[..16], b"MAINSTAYSAVE\x01\x00\x00\x00");
        assert!(file.starts_with(SNAPSHOT_FILE_MAGIC));
        let behind = [&[9, 0, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0][..], b"\x03\0\0\0abc"];
        let behind = [&behind.concat()[..], &[0; 4]].concat();
        assert_eq!(file[FILE_HEADER_LEN..file.len() - Digest::LEN], behind);
        assert_eq!(
            file[file.len() - Digest::LEN..],
            *Digest::of(&file[..file.len() - 16]).as_bytes()
        );
    }

    #[test]
    fn every_flipped_bit_and_every_prefix_is_refused() {
        let file = file(&[b"abcdefgh".to_vec(), b"ij".to_vec()]);
        for bit in 0..file.len() * 8 {
            let mut damaged = file.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(read(&damaged, 7).is_err(), "bit {bit} was not noticed");
        }
        for len in 0..file.len() {
            let bytes = len as u64;
            assert_eq!(read(&file[..len], 5), Err(SnapshotFileError::CutShort { bytes }));
        }
        let surplus = [&file[..], b"x"].concat();
        assert_eq!(read(&surplus, 1_000), Err(SnapshotFileError::Surplus));
    }

    proptest! {
        #[test]
        fn a_file_is_read_as_it_was_written_in_pieces_of_any_size(
            chunks in prop::collection::vec(prop::collection::vec(any::<u8>(), 1..200), 0..20),
            step in 1..500_usize,
        ) {
            let file = file(&chunks);
            let parts = read(&file, step).expect("is whole");
            let digest = Digest::of(&file[..file.len() - Digest::LEN]);
            let chunks = chunks.into_iter().map(|chunk| SnapshotFilePart::Chunk(chunk.into()));
            let expected: Vec<_> = std::iter::once(SnapshotFilePart::Head(HEAD))
                .chain(chunks)
                .chain([SnapshotFilePart::End(digest)])
                .collect();
            prop_assert_eq!(parts, expected);
        }

        #[test]
        fn any_bytes_are_read_without_a_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            let _refused = read(&bytes, 50);
            let (_writer, first) = SnapshotFileWriter::begin(&HEAD);
            let _refused = read(&[&first[..], &bytes].concat(), 50);
        }
    }
}
