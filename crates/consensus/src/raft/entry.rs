//! Converts log entries between openraft and the form in which they are stored and sent.

use std::io;

use mainstay_peer::entry::Payload;
use mainstay_storage::LogEntry;
use mainstay_world::EntryMark;
use openraft::entry::RaftEntry;

use crate::raft::{
    messages::Convert,
    type_config::{Entry, EntryPayload, log_id},
};

/// Index, term and checksum of the payload, by which a simulation identifies an entry.
pub(crate) fn entry_mark(entry: &LogEntry) -> EntryMark {
    let checksum = mainstay_codec::checksum(0, &entry.payload);
    EntryMark { index: entry.index, term: entry.term, checksum }
}

/// An entry in the form that storage keeps and peers send.
pub(crate) fn stored_entry(entry: Entry) -> io::Result<LogEntry> {
    let payload = entry.payload.into_message().into_stored()?;
    Ok(LogEntry { index: entry.log_id.index, term: *entry.log_id.leader_id, payload })
}

/// Converts a stored entry to openraft's form.
pub(crate) fn entry_of(stored: LogEntry) -> io::Result<Entry> {
    let id = log_id(stored.position());
    Ok(Entry::new(id, EntryPayload::from_message(Payload::from_stored(stored.payload)?)))
}
