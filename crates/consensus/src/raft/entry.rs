//! Converts log entries between openraft and the form in which they are stored and sent.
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

use bytes::{Bytes, BytesMut};
use mainstay_storage::{LogEntry, LogPosition};
use mainstay_world::EntryMark;
use openraft::entry::RaftEntry;

use crate::raft::{
    encoding::Membership,
    type_config::{EncodedCommand, Entry, EntryPayload, log_id},
};

/// The largest membership in bytes.
const MEMBERSHIP_BYTES_MAX: usize = 1024 * 1024;

/// First two bytes of a membership entry.
const MEMBERSHIP_TAG: [u8; 2] = [0xff, 0xff];

/// Index, term and checksum of the payload, by which a simulation identifies an entry.
pub(crate) fn entry_mark(entry: &LogEntry) -> EntryMark {
    let checksum = mainstay_codec::checksum(0, &entry.payload);
    EntryMark { index: entry.index, term: entry.term, checksum }
}

/// An entry in the form that storage keeps and peers send.
pub(crate) fn stored_entry(entry: Entry) -> io::Result<LogEntry> {
    let payload = match entry.payload {
        EntryPayload::Blank => Bytes::new(),
        EntryPayload::Normal(envelope) => envelope.0,
        EntryPayload::Membership(membership) => membership_bytes(&Membership(membership))?,
    };
    Ok(LogEntry { index: entry.log_id.index, term: *entry.log_id.leader_id, payload })
}

/// Whether the entry holds an envelope, and is not one of Raft's own.
pub(crate) fn is_envelope(entry: &LogEntry) -> bool {
    !entry.payload.is_empty() && !entry.payload.starts_with(&MEMBERSHIP_TAG)
}

/// Whether the entry holds a membership.
pub(crate) fn is_membership(entry: &LogEntry) -> bool {
    entry.payload.starts_with(&MEMBERSHIP_TAG)
}

/// Converts a stored entry to openraft's form.
pub(crate) fn entry_of(stored: LogEntry) -> io::Result<Entry> {
    let payload = if stored.payload.is_empty() {
        EntryPayload::Blank
    } else if let Some(membership) = stored.payload.strip_prefix(&MEMBERSHIP_TAG) {
        let Membership(membership) =
            mainstay_codec::decode(membership, MEMBERSHIP_BYTES_MAX).map_err(io::Error::other)?;
        EntryPayload::Membership(membership)
    } else {
        EntryPayload::Normal(EncodedCommand(stored.payload))
    };
    let position = LogPosition { index: stored.index, term: stored.term };
    Ok(Entry::new(log_id(position), payload))
}

fn membership_bytes(membership: &Membership) -> io::Result<Bytes> {
    let mut bytes = MEMBERSHIP_TAG.to_vec();
    mainstay_codec::encode_into(membership, &mut bytes).map_err(io::Error::other)?;
    Ok(BytesMut::from(&bytes[..]).freeze())
}
