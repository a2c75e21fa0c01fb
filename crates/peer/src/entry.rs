//! The id and the payload of a log entry, as they are sent and stored.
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
use mainstay_storage::{LogEntry, LogPosition};
use serde::{Deserialize, Serialize};

use crate::membership::Membership;

/// The largest membership in bytes.
const MEMBERSHIP_BYTES_MAX: usize = 1024 * 1024;

/// First two bytes of a membership entry.
const MEMBERSHIP_TAG: [u8; 2] = [0xff, 0xff];

/// The id of a log entry. The order is that of Raft: by how up to date a log is that ends there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogId {
    /// The term of the leader that wrote it.
    pub term: u64,
    /// Its place in the log.
    pub index: u64,
}

impl From<LogPosition> for LogId {
    fn from(LogPosition { term, index }: LogPosition) -> Self {
        Self { term, index }
    }
}

impl From<LogId> for LogPosition {
    fn from(LogId { term, index }: LogId) -> Self {
        Self { term, index }
    }
}

/// The end of a log, for comparison: the log with the higher one is at least as complete.
#[must_use]
pub fn log_order_key(last: Option<LogPosition>) -> (u64, u64) {
    last.map_or((0, 0), |last| (last.term, last.index))
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_are_compared_by_last_term_first() {
        let at = |index, term| Some(LogPosition { index, term });
        assert!(log_order_key(at(3, 5)) > log_order_key(at(900, 4)));
        assert!(log_order_key(at(4, 5)) > log_order_key(at(3, 5)));
        assert!(log_order_key(at(1, 1)) > log_order_key(None));
    }
}
