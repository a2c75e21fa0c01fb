//! The frame of every object in a chain: a file header, a head, a body, and a digest of all that.
//!
//! ```text
//! 0    file header: kind, format, cluster, node, epoch     64 bytes
//! 64   length of the head                                  u32, little endian
//! 68   head                                                codec
//! ..   body
//! ..   digest of everything before                         16 bytes
//! ```

use bytes::Bytes;
use mainstay_codec::{FILE_HEADER_LEN, FileHeader, FileHeaderError, FileKind};
use mainstay_storage::Identity;
use serde::{Serialize, de::DeserializeOwned};

use crate::archive::digest::Digest;

/// The largest head in bytes.
const HEAD_BYTES_MAX: usize = 1024 * 1024;

const HEAD_AT: usize = FILE_HEADER_LEN + 4;

/// Why the bytes of an object cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidObject {
    /// Not an object of this kind, or one of a newer version.
    #[error(transparent)]
    Header(#[from] FileHeaderError),
    /// The bytes are not those that were written.
    #[error("it is damaged: its digest is {computed}, it says {found}")]
    Digest {
        /// The stored digest.
        found: Digest,
        /// The digest computed from the bytes.
        computed: Digest,
    },
    /// The encrypted form of the object failed its check, for this reason.
    #[error("{0}")]
    Authentication(String),
    /// The content violates the format.
    #[error("its content {0}")]
    Content(&'static str),
}

impl InvalidObject {
    /// Whether no program can read the object, as opposed to a newer one, or one with its key.
    pub(crate) const fn is_damage(&self) -> bool {
        !matches!(
            self,
            Self::Header(FileHeaderError::NewerFormat { .. } | FileHeaderError::Cipher(_))
        )
    }
}

/// An object whose digest was verified.
pub(crate) struct VerifiedObject<'a, H> {
    pub(crate) written_by: Identity,
    pub(crate) head: H,
    pub(crate) body: &'a [u8],
    pub(crate) digest: Digest,
}

/// Assembles an object; returns its bytes and its digest.
pub(crate) fn seal(
    kind: FileKind,
    format: u16,
    written_by: Identity,
    head: &impl Serialize,
    body: &[u8],
) -> (Bytes, Digest) {
    let header = written_by.header(kind, format);
    let mut bytes = Vec::with_capacity(HEAD_AT + 256 + body.len() + Digest::LEN);
    bytes.extend_from_slice(&header.to_bytes());
    bytes.extend_from_slice(&[0; 4]);
    mainstay_codec::encode_into(head, &mut bytes)
        .expect("heads have no sequence of unknown length");
    let head_len = u32::try_from(bytes.len() - HEAD_AT).expect("heads are small");
    bytes[FILE_HEADER_LEN..HEAD_AT].copy_from_slice(&head_len.to_le_bytes());
    bytes.extend_from_slice(body);
    let digest = Digest::of(&bytes);
    bytes.extend_from_slice(digest.as_bytes());
    (bytes.into(), digest)
}

/// Parses an object and verifies its digest.
pub(crate) fn open<H: DeserializeOwned>(
    bytes: &[u8],
    kind: FileKind,
    newest_format: u16,
) -> Result<VerifiedObject<'_, H>, InvalidObject> {
    let header = FileHeader::from_bytes(bytes, kind, newest_format)?;
    let cut_short = || InvalidObject::Content("is cut short");
    let (sealed, found) = bytes.split_last_chunk::<{ Digest::LEN }>().ok_or_else(cut_short)?;
    let computed = Digest::of(sealed);
    if found != computed.as_bytes() {
        return Err(InvalidObject::Digest { found: Digest::from_bytes(*found), computed });
    }
    let lengths = sealed.get(FILE_HEADER_LEN..HEAD_AT).ok_or_else(cut_short)?;
    let head_len = u32::from_le_bytes([lengths[0], lengths[1], lengths[2], lengths[3]]) as usize;
    let (head, body) = sealed[HEAD_AT..].split_at_checked(head_len).ok_or_else(cut_short)?;
    let head = mainstay_codec::decode(head, HEAD_BYTES_MAX)
        .map_err(|_malformed| InvalidObject::Content("has a malformed head"))?;
    Ok(VerifiedObject { written_by: Identity::of(&header), head, body, digest: computed })
}
