//! The header of every file that Mainstay writes: its first 64 bytes.
//!
//! The header identifies the type and the owner of the file, so that a file copied from another
//! node, cluster or epoch is refused with a clear message. Layout, little endian:
//!
//! ```text
//! 0   magic "MAINSTAY"     8 bytes
//! 8   kind                 4 bytes, ASCII: "WAL ", "VOTE", "SNAP", "FOLD", "PEER", "SAVE", "ASEG",
//!                          "ABAS", "EOBJ", "ESAV", "VALS", "RPRS", "ADDR"
//! 12  format               u16, of this kind of file
//! 14  cipher               u16, 0 is clear, 1 is AES-256-GCM
//! 16  cluster id           u64, 0 while the directory has no cluster
//! 24  node id              u64
//! 32  epoch                u64
//! 40  key id               u64, 0 while the cipher is clear
//! 48  reserved             12 bytes of zero
//! 60  CRC32C of bytes 0..60
//! ```

use crate::checksum;

/// Length of a file header in bytes.
pub const FILE_HEADER_LEN: usize = 64;

/// The cipher id of unencrypted files.
pub const CIPHER_CLEAR: u16 = 0;

/// The cipher id of AES-256-GCM with a key for each file.
pub const CIPHER_AES_256_GCM: u16 = 1;

const MAGIC: [u8; 8] = *b"MAINSTAY";
const CHECKSUM_AT: usize = 60;

/// The type of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileKind {
    /// One segment of the write-ahead log.
    LogSegment,
    /// The vote.
    Vote,
    /// A snapshot of the state.
    Snapshot,
    /// The identity of a data directory.
    NodeRecord,
    /// The whole state in one file, saved by an operator.
    SavedState,
    /// A segment of a cluster's archive.
    ArchiveSegment,
    /// The manifest of a base in a cluster's archive.
    ArchiveBase,
    /// The secret by which the members of a cluster recognise each other.
    PeerSecret,
    /// What a node remembers of its repairs.
    RepairRecord,
    /// Any object of an archive, encrypted.
    EncryptedObject,
    /// A [`Self::SavedState`], encrypted.
    EncryptedSavedState,
    /// Values of the store that are not in memory.
    Values,
    /// New peer addresses of members, which the cluster has not stored yet.
    AddressChanges,
}

impl FileKind {
    const fn tag(self) -> [u8; 4] {
        match self {
            Self::LogSegment => *b"WAL ",
            Self::Vote => *b"VOTE",
            Self::Snapshot => *b"SNAP",
            Self::NodeRecord => *b"FOLD",
            Self::SavedState => *b"SAVE",
            Self::ArchiveSegment => *b"ASEG",
            Self::ArchiveBase => *b"ABAS",
            Self::PeerSecret => *b"PEER",
            Self::RepairRecord => *b"RPRS",
            Self::EncryptedObject => *b"EOBJ",
            Self::EncryptedSavedState => *b"ESAV",
            Self::Values => *b"VALS",
            Self::AddressChanges => *b"ADDR",
        }
    }

    /// The cipher that files of this type have.
    const fn cipher(self) -> u16 {
        match self {
            Self::EncryptedObject | Self::EncryptedSavedState => CIPHER_AES_256_GCM,
            _ => CIPHER_CLEAR,
        }
    }
}

/// The type and the owner of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileHeader {
    /// The type of the file.
    pub kind: FileKind,
    /// The format version for this type of file.
    pub format: u16,
    /// [`CIPHER_AES_256_GCM`] for the encrypted types, else [`CIPHER_CLEAR`].
    pub cipher: u16,
    /// The cluster of the file; 0 if the node was not yet in one.
    pub cluster_id: u64,
    /// The node that the file belongs to.
    pub node_id: u64,
    /// The epoch of the cluster when the file was created.
    pub epoch: u64,
    /// The id of the encryption key; 0 for unencrypted files.
    pub key_id: u64,
}

/// Why a file header is invalid or not supported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FileHeaderError {
    /// Shorter than a header.
    #[error("{len} bytes are too few for a file header of {FILE_HEADER_LEN}")]
    Short {
        /// Bytes found.
        len: usize,
    },
    /// Not a file of Mainstay.
    #[error("not a Mainstay file")]
    ForeignMagic,
    /// The checksum does not match.
    #[error("the file header is damaged: checksum {found:#010x}, computed {computed:#010x}")]
    Checksum {
        /// The checksum in the header.
        found: u32,
        /// The computed checksum.
        computed: u32,
    },
    /// A file of another type.
    #[error(
        "a file of kind \"{}\" where \"{}\" was expected",
        .found.escape_ascii(),
        .expected.tag().escape_ascii()
    )]
    Kind {
        /// The expected type.
        expected: FileKind,
        /// The type found, as four letters.
        found: [u8; 4],
    },
    /// A format that is newer than the supported one.
    #[error("format {found} is newer than this program knows ({newest}); start a newer version")]
    NewerFormat {
        /// The file's format.
        found: u16,
        /// The newest supported format.
        newest: u16,
    },
    /// An unsupported cipher.
    #[error("cipher {0} is not known to this program")]
    Cipher(u16),
}

impl FileHeader {
    /// The encoded header.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; FILE_HEADER_LEN] {
        let mut bytes = [0; FILE_HEADER_LEN];
        bytes[0..8].copy_from_slice(&MAGIC);
        bytes[8..12].copy_from_slice(&self.kind.tag());
        bytes[12..14].copy_from_slice(&self.format.to_le_bytes());
        bytes[14..16].copy_from_slice(&self.cipher.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.cluster_id.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.node_id.to_le_bytes());
        bytes[32..40].copy_from_slice(&self.epoch.to_le_bytes());
        bytes[40..48].copy_from_slice(&self.key_id.to_le_bytes());
        let sum = checksum(0, &bytes[..CHECKSUM_AT]);
        bytes[CHECKSUM_AT..].copy_from_slice(&sum.to_le_bytes());
        bytes
    }

    /// Decodes the header of a file of `kind` whose newest supported format is `newest_format`.
    ///
    /// # Errors
    /// [`FileHeaderError`] if the header is invalid, or of another type or format.
    pub fn from_bytes(
        bytes: &[u8],
        kind: FileKind,
        newest_format: u16,
    ) -> Result<Self, FileHeaderError> {
        let Some(header) = bytes.first_chunk::<FILE_HEADER_LEN>() else {
            return Err(FileHeaderError::Short { len: bytes.len() });
        };
        if header[0..8] != MAGIC {
            return Err(FileHeaderError::ForeignMagic);
        }
        let found = u32::from_le_bytes(array(header, CHECKSUM_AT));
        let computed = checksum(0, &header[..CHECKSUM_AT]);
        if found != computed {
            return Err(FileHeaderError::Checksum { found, computed });
        }
        let tag: [u8; 4] = array(header, 8);
        if tag != kind.tag() {
            return Err(FileHeaderError::Kind { expected: kind, found: tag });
        }
        let format = u16::from_le_bytes(array(header, 12));
        if format > newest_format {
            return Err(FileHeaderError::NewerFormat { found: format, newest: newest_format });
        }
        let cipher = u16::from_le_bytes(array(header, 14));
        if cipher != kind.cipher() {
            return Err(FileHeaderError::Cipher(cipher));
        }
        Ok(Self {
            kind,
            format,
            cipher,
            cluster_id: u64::from_le_bytes(array(header, 16)),
            node_id: u64::from_le_bytes(array(header, 24)),
            epoch: u64::from_le_bytes(array(header, 32)),
            key_id: u64::from_le_bytes(array(header, 40)),
        })
    }
}

/// `N` bytes of the header from `at`.
fn array<const N: usize>(header: &[u8; FILE_HEADER_LEN], at: usize) -> [u8; N] {
    let mut part = [0; N];
    part.copy_from_slice(&header[at..at + N]);
    part
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const HEADER: FileHeader = FileHeader {
        kind: FileKind::LogSegment,
        format: 1,
        cipher: CIPHER_CLEAR,
        cluster_id: 0x0102_0304_0506_0708,
        node_id: 9,
        epoch: 1,
        key_id: 0,
    };

    #[test]
    fn golden_bytes_of_a_header() {
        let bytes = HEADER.to_bytes();
        assert_eq!(&bytes[..16], b"MAINSTAYWAL \x01\x00\x00\x00");
        assert_eq!(bytes[16..24], [8, 7, 6, 5, 4, 3, 2, 1]);
        assert_eq!(bytes[48..60], [0; 12]);
        assert_eq!(FileHeader::from_bytes(&bytes, FileKind::LogSegment, 1), Ok(HEADER));
    }

    #[test]
    fn only_the_encrypted_kinds_have_a_cipher() {
        let read = |kind, cipher| {
            FileHeader::from_bytes(&FileHeader { kind, cipher, ..HEADER }.to_bytes(), kind, 1).err()
        };
        assert_eq!(read(FileKind::EncryptedObject, CIPHER_AES_256_GCM), None);
        assert_eq!(read(FileKind::EncryptedObject, 0), Some(FileHeaderError::Cipher(0)));
        assert_eq!(read(FileKind::LogSegment, 1), Some(FileHeaderError::Cipher(1)));
    }

    #[test]
    fn every_flipped_bit_is_refused() {
        let bytes = HEADER.to_bytes();
        for bit in 0..FILE_HEADER_LEN * 8 {
            let mut damaged = bytes;
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(
                FileHeader::from_bytes(&damaged, FileKind::LogSegment, 1).is_err(),
                "bit {bit} was not noticed"
            );
        }
    }

    #[test]
    fn another_kind_a_newer_format_and_a_short_file_each_have_their_own_error() {
        let bytes = HEADER.to_bytes();
        assert_matches!(
            FileHeader::from_bytes(&bytes, FileKind::Vote, 1),
            Err(FileHeaderError::Kind { expected: FileKind::Vote, .. })
        );
        let newer = FileHeader { format: 2, ..HEADER }.to_bytes();
        assert_eq!(
            FileHeader::from_bytes(&newer, FileKind::LogSegment, 1),
            Err(FileHeaderError::NewerFormat { found: 2, newest: 1 })
        );
        assert_eq!(
            FileHeader::from_bytes(&bytes[..10], FileKind::LogSegment, 1),
            Err(FileHeaderError::Short { len: 10 })
        );
    }
}
