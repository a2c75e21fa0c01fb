//! The content of a log entry: a stamped, attributed command.
//!
//! The node that receives a request encodes a [`Proposal`]. The leader's batching task prepends a
//! fixed header, which makes it an envelope, and so never decodes what followers forward. Layout,
//! little endian:
//!
//! ```text
//! 0   format             u16
//! 2   epoch              u64
//! 10  stamp: term        u64
//! 18  stamp: time        u64, milliseconds of the replicated clock
//! 26  wall time          u64, milliseconds since 1970
//! 34  proposal           codec; in format 2 with compressed values, see `compressed_values`
//! ```
//!
//! The wall time is informational and for point-in-time recovery; no outcome depends on it but the
//! id of a new lease. It is what the leader's clock showed, so it can jump in both directions.

pub(crate) mod compressed_values;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use mainstay_codec::{DecodeError, DecompressError, EncodeError};
use serde::{Deserialize, Serialize};

use self::compressed_values::CompressedValue;
use crate::{Origin, Settings, SiteCommand, command::Command};

/// The format of an envelope without compressed values.
pub const ENVELOPE_FORMAT: u16 = 1;

/// The format of one with them; the newest that this version reads.
const COMPRESSED_ENVELOPE_FORMAT: u16 = 2;

/// The largest envelope in bytes; the largest allowed transaction fits with room to spare.
pub const ENVELOPE_BYTES_MAX: usize = 8 * 1024 * 1024;
const _: () = assert!(4 * Settings::VALUE_BYTES_MAX <= ENVELOPE_BYTES_MAX as u64);

/// The most that two wall clocks differ by while both count as right, in milliseconds.
pub const WALL_SKEW_MS_MAX: u64 = 10 * 60 * 1_000;

/// Length of the fixed header.
const HEADER_LEN: usize = 34;

/// A stamped, attributed command, as it is stored in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Envelope {
    /// Format of the bytes that follow.
    pub format: u16,
    /// The epoch of the cluster; a restore starts a new one.
    pub epoch: u64,
    /// The leader's reading of the replicated clock.
    pub stamp: ClockStamp,
    /// The leader's wall clock in milliseconds since 1970.
    pub wall_ms: u64,
    /// The command and its sender.
    pub proposal: Proposal,
}

/// A reading of the replicated clock, valid only in an entry of the same term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockStamp {
    /// The term of the leader that read the clock.
    pub term: u64,
    /// Milliseconds of the replicated clock.
    pub time_ms: u64,
}

/// A command and its sender, before the leader stamps it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// Who sends the command: a user, [`Self::SYSTEM`], or empty for a client that did not
    /// authenticate.
    pub principal: String,
    /// The revision of the permissions against which the request was checked.
    pub auth_revision: u64,
    /// The identity of the request, by which a repetition is recognised.
    pub origin: Origin,
    /// The trace that the request belongs to; zero for none.
    pub trace_id: [u8; 16],
    /// The command.
    pub command: Command,
}

/// Bytes that are not an envelope that this version can read.
#[derive(Debug, thiserror::Error)]
pub enum EnvelopeError {
    /// Fewer bytes than the fixed header.
    #[error("{len} bytes are too few for an envelope")]
    Short {
        /// Bytes found.
        len: usize,
    },
    /// Written by a newer version.
    #[error(
        "envelope format {found} is newer than this program knows ({COMPRESSED_ENVELOPE_FORMAT})"
    )]
    NewerFormat {
        /// The envelope's format.
        found: u16,
    },
    /// The proposal cannot be decoded.
    #[error("the envelope's proposal is malformed")]
    Proposal(#[source] DecodeError),
    /// A value cannot be decompressed.
    #[error("a value of the envelope's proposal is malformed")]
    Value(#[source] DecompressError),
    /// A value that is listed as compressed does not exist.
    #[error("the envelope's proposal lacks a value that it lists as compressed")]
    NoSuchValue,
}

impl Proposal {
    /// The principal of commands that the leader itself proposes, such as an automatic compaction.
    /// No user has this name.
    pub const SYSTEM: &str = "mainstay:system";

    /// A command that the leader itself proposes.
    #[must_use]
    pub fn by_system(command: Command) -> Self {
        Self { principal: Self::SYSTEM.to_owned(), ..Self::unattributed(command) }
    }

    /// Whether a client has asked for a lasting change, which it would have to repeat if the entry were
    /// lost. The cluster's own entries, keep-alives, compactions and new sessions are none.
    #[must_use]
    pub fn is_client_write(&self) -> bool {
        match &self.command {
            Command::Put(_)
            | Command::Delete(_)
            | Command::Txn(_)
            | Command::LeaseGrant { .. }
            | Command::LeaseRevoke { .. }
            | Command::Auth(_)
            | Command::Import(_) => true,
            Command::Configure(_) => self.principal != Self::SYSTEM,
            Command::Site(command) => {
                matches!(**command, SiteCommand::ChangeSettings(_) | SiteCommand::ExpireLeasesOf(_))
                    && self.principal != Self::SYSTEM
            }
            Command::Tick
            | Command::Compact { .. }
            | Command::LeaseKeepAlive { .. }
            | Command::SessionOpen
            | Command::Replicated { .. }
            | Command::RaiseFormat { .. } => false,
        }
    }

    /// A command of a client that did not authenticate, without identity or trace.
    #[must_use]
    pub const fn unattributed(command: Command) -> Self {
        Self {
            principal: String::new(),
            auth_revision: 0,
            origin: Origin::Unnumbered,
            trace_id: [0; 16],
            command,
        }
    }

    /// The proposal's bytes.
    ///
    /// # Errors
    /// Never for the types of this crate; see [`mainstay_codec::encode`].
    pub fn to_bytes(&self) -> Result<Bytes, EncodeError> {
        // A buffer of the exact size is not copied while it grows, and becomes `Bytes` as it is.
        let mut bytes = Vec::with_capacity(mainstay_codec::encoded_len(self)?);
        mainstay_codec::encode_into(self, &mut bytes)?;
        Ok(bytes.into())
    }

    /// Decodes a proposal, with or without compressed values.
    ///
    /// # Errors
    /// [`EnvelopeError`]; it never panics, whatever the bytes are.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, EnvelopeError> {
        Self::decode(bytes).map(|(proposal, _compressed)| proposal)
    }

    fn decode(bytes: &[u8]) -> Result<(Self, Vec<CompressedValue>), EnvelopeError> {
        if let [compressed_values::TAG, rest @ ..] = bytes {
            return compressed_values::decode(rest);
        }
        let decoded = mainstay_codec::decode(bytes, ENVELOPE_BYTES_MAX);
        Ok((decoded.map_err(EnvelopeError::Proposal)?, Vec::new()))
    }
}

impl Envelope {
    /// Prepends the header to an encoded proposal.
    #[must_use]
    pub fn stamp_bytes(epoch: u64, stamp: ClockStamp, wall_ms: u64, proposal: &[u8]) -> Bytes {
        let mut bytes = BytesMut::with_capacity(HEADER_LEN + proposal.len());
        let is_compressed = proposal.first() == Some(&compressed_values::TAG);
        bytes.put_u16_le(if is_compressed { COMPRESSED_ENVELOPE_FORMAT } else { ENVELOPE_FORMAT });
        bytes.put_u64_le(epoch);
        bytes.put_u64_le(stamp.term);
        bytes.put_u64_le(stamp.time_ms);
        bytes.put_u64_le(wall_ms);
        bytes.put_slice(proposal);
        bytes.freeze()
    }

    /// The envelope's bytes.
    ///
    /// # Errors
    /// As [`Proposal::to_bytes`].
    pub fn to_bytes(&self) -> Result<Bytes, EncodeError> {
        let proposal = self.proposal.to_bytes()?;
        Ok(Self::stamp_bytes(self.epoch, self.stamp, self.wall_ms, &proposal))
    }

    /// The stamp and the wall time in an envelope's bytes, without decoding the rest; `None` if
    /// they are too few.
    #[must_use]
    pub fn times_in(bytes: &[u8]) -> Option<(ClockStamp, u64)> {
        let (header, _proposal) = bytes.split_first_chunk::<HEADER_LEN>()?;
        Some((ClockStamp { term: word(header, 10), time_ms: word(header, 18) }, word(header, 26)))
    }

    /// Decodes an envelope. Keys and values are copied out of `bytes`.
    ///
    /// # Errors
    /// [`EnvelopeError`]; it never panics, whatever the bytes are.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, EnvelopeError> {
        Self::decode(bytes).map(|(envelope, _compressed)| envelope)
    }

    /// About the bytes that an envelope of `encoded_len` takes once its `compressed` values are decoded.
    #[must_use]
    pub fn decoded_len(encoded_len: usize, compressed: &[CompressedValue]) -> usize {
        encoded_len + compressed.iter().map(|value| value.plain.len()).sum::<usize>()
    }

    /// As [`Self::from_bytes`]; also returns the values that were compressed, in both forms.
    ///
    /// # Errors
    /// As [`Self::from_bytes`].
    pub fn decode(bytes: &[u8]) -> Result<(Self, Vec<CompressedValue>), EnvelopeError> {
        let Some((header, body)) = bytes.split_first_chunk::<HEADER_LEN>() else {
            return Err(EnvelopeError::Short { len: bytes.len() });
        };
        let format = u16::from_le_bytes([header[0], header[1]]);
        if format > COMPRESSED_ENVELOPE_FORMAT {
            return Err(EnvelopeError::NewerFormat { found: format });
        }
        let (proposal, compressed) = Proposal::decode(body)?;
        let envelope = Self {
            format,
            epoch: word(header, 2),
            stamp: ClockStamp { term: word(header, 10), time_ms: word(header, 18) },
            wall_ms: word(header, 26),
            proposal,
        };
        Ok((envelope, compressed))
    }
}

fn word(header: &[u8; HEADER_LEN], at: usize) -> u64 {
    (&header[at..]).get_u64_le()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn envelope() -> Envelope {
        Envelope {
            format: ENVELOPE_FORMAT,
            epoch: 1,
            stamp: ClockStamp { term: 2, time_ms: 3 },
            wall_ms: 4,
            proposal: Proposal {
                principal: "ann".to_owned(),
                auth_revision: 5,
                origin: Origin::Key(Bytes::from_static(b"k1")),
                trace_id: [9; 16],
                command: Command::Tick,
            },
        }
    }

    #[test]
    fn golden_bytes_of_an_envelope() {
        let mut golden = vec![1, 0];
        for word in [1_u64, 2, 3, 4] {
            golden.extend(word.to_le_bytes());
        }
        golden.extend(b"\x03ann\x05\x02\x02k1");
        golden.extend([9; 16]);
        golden.push(0);
        assert_eq!(envelope().to_bytes().expect("encodes"), golden);
        assert_eq!(Envelope::from_bytes(&golden).expect("decodes"), envelope());
        assert_eq!(Envelope::times_in(&golden), Some((envelope().stamp, 4)));
    }

    #[test]
    fn every_prefix_and_a_newer_format_are_refused() {
        let bytes = envelope().to_bytes().expect("encodes");
        for end in 0..bytes.len() {
            assert!(Envelope::from_bytes(&bytes[..end]).is_err(), "prefix of {end} bytes");
        }
        let mut newer = bytes.to_vec();
        newer[0] = 3;
        assert_matches!(Envelope::from_bytes(&newer), Err(EnvelopeError::NewerFormat { found: 3 }));
    }
}
