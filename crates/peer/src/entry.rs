//! The payload of a log entry, as it is sent and stored.
//!
//! Storage knows index, term and bytes. The bytes of an entry are:
//!
//! ```text
//! (nothing)             a blank entry
//! u16 format, ...       an envelope of `kv`; its format is never 0xffff
//! 0xffff, codec         a membership
//! ```
//!
//! An envelope is stored and sent as it was encoded, without a copy.

use std::io;

use bytes::Bytes;
use mainstay_storage::LogEntry;
use serde::{Deserialize, Serialize};

use crate::membership::Membership;

/// The largest membership in bytes.
const MEMBERSHIP_BYTES_MAX: usize = 1024 * 1024;

/// First two bytes of a membership entry.
const MEMBERSHIP_TAG: [u8; 2] = [0xff, 0xff];

/// What an entry holds. A call on a control connection carries it in its serde form.
#[derive(Debug, Serialize, Deserialize)]
pub enum Payload {
    /// Nothing; a leader begins its term with one.
    Blank,
    /// An encoded envelope of `kv`.
    Envelope(Bytes),
    /// The members from this entry on.
    Membership(Membership),
}

impl Payload {
    /// Reads the bytes of a stored entry.
    ///
    /// # Errors
    /// They begin like a membership, and are none.
    #[inline]
    pub fn from_stored(bytes: Bytes) -> io::Result<Self> {
        if bytes.is_empty() {
            return Ok(Self::Blank);
        }
        let Some(membership) = bytes.strip_prefix(&MEMBERSHIP_TAG) else {
            return Ok(Self::Envelope(bytes));
        };
        let decoded = mainstay_codec::decode(membership, MEMBERSHIP_BYTES_MAX);
        decoded.map(Self::Membership).map_err(io::Error::other)
    }

    /// The bytes that storage keeps.
    ///
    /// # Errors
    /// The error of the codec.
    #[inline]
    pub fn into_stored(self) -> io::Result<Bytes> {
        match self {
            Self::Blank => Ok(Bytes::new()),
            Self::Envelope(bytes) => Ok(bytes),
            Self::Membership(membership) => {
                let mut bytes = MEMBERSHIP_TAG.to_vec();
                mainstay_codec::encode_into(&membership, &mut bytes).map_err(io::Error::other)?;
                Ok(bytes.into())
            }
        }
    }
}

/// Whether the entry holds an envelope, and is not one of Raft's own.
pub fn is_envelope(entry: &LogEntry) -> bool {
    !entry.payload.is_empty() && !is_membership(entry)
}

/// Whether the entry holds a membership.
pub fn is_membership(entry: &LogEntry) -> bool {
    entry.payload.starts_with(&MEMBERSHIP_TAG)
}
