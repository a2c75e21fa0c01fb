//! Reads etcd's write-ahead log from its newest snapshot on, one file at a time. Only the requests
//! that the database lacks are kept, and those about leases and alarms.
//!
//! A file is a sequence of frames: 8 bytes with the length and the padding, then a record with a
//! type, a CRC32C and data. The checksum runs through the data of all records, and the first record
//! of a file has its value so far. The last file ends in zeros, or in a torn write.

#[cfg(test)]
mod tests;

use std::path::Path;

use bytes::{Buf as _, Bytes};
use prost::{
    Message,
    encoding::{DecodeContext, decode_key, skip_field},
};

use crate::data_dir::error::ConversionError;

/// The types of records.
pub(super) const METADATA: i64 = 1;
pub(super) const ENTRY: i64 = 2;
pub(super) const STATE: i64 = 3;
pub(super) const CHECKSUM: i64 = 4;
pub(super) const SNAPSHOT: i64 = 5;

/// The unit in which a write is torn.
const SECTOR_LEN: usize = 512;

/// The length of the beginning of a frame.
const FRAME_HEAD_LEN: usize = 8;

/// What is wrong with etcd's log, as a clause.
#[derive(Debug, thiserror::Error)]
enum LogDamage {
    #[error("its files do not name one member")]
    NoOwner,
    #[error("the entries between {after} and {before} are missing")]
    Gap { after: u64, before: u64 },
    #[error("it ends at entry {last}, and {committed} is committed")]
    Short { last: u64, committed: u64 },
    #[error("the record at byte {at} is damaged")]
    Record { at: usize },
}

/// `walpb.Record`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Record {
    #[prost(int64, tag = "1")]
    pub(super) kind: i64,
    #[prost(uint32, tag = "2")]
    pub(super) checksum: u32,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) data: Bytes,
}

/// `etcdserverpb.Metadata`: whose log this is.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(super) struct Metadata {
    #[prost(uint64, tag = "1")]
    pub(super) member_id: u64,
    #[prost(uint64, tag = "2")]
    pub(super) cluster_id: u64,
}

/// `raftpb.HardState`.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(super) struct HardState {
    #[prost(uint64, tag = "1")]
    pub(super) term: u64,
    #[prost(uint64, tag = "2")]
    pub(super) vote: u64,
    #[prost(uint64, tag = "3")]
    pub(super) commit: u64,
}

/// `walpb.Snapshot`; the members are there from etcd 3.5 on.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct SnapshotRecord {
    #[prost(uint64, tag = "1")]
    pub(super) index: u64,
    #[prost(uint64, tag = "2")]
    pub(super) term: u64,
    #[prost(message, optional, tag = "3")]
    pub(super) members: Option<ConfState>,
}

/// `raftpb.ConfState`. etcd makes no joint changes.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct ConfState {
    #[prost(uint64, repeated, tag = "1")]
    pub(super) voters: Vec<u64>,
    #[prost(uint64, repeated, tag = "2")]
    pub(super) learners: Vec<u64>,
}

/// `raftpb.Entry`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct RaftEntry {
    #[prost(int32, tag = "1")]
    pub(super) kind: i32,
    #[prost(uint64, tag = "2")]
    pub(super) term: u64,
    #[prost(uint64, tag = "3")]
    pub(super) index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) data: Bytes,
}

/// `raftpb.ConfChange`.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct ConfChange {
    #[prost(int32, tag = "2")]
    pub(super) kind: i32,
    #[prost(uint64, tag = "3")]
    pub(super) member_id: u64,
    /// The member in JSON.
    #[prost(bytes = "vec", tag = "4")]
    pub(super) context: Vec<u8>,
}

/// What an entry does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum EntryKind {
    /// Nothing that is converted: a leader's empty entry, a read, a login, a request of API v2.
    Inert,
    /// Changes the members.
    Members(Box<ConfChange>),
    /// A request that may change the data, as it is encoded.
    Request(Vec<u8>),
    /// Not understood.
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) index: u64,
    pub(super) term: u64,
    pub(super) kind: EntryKind,
}

/// The log of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Log {
    pub(super) owner: Metadata,
    pub(super) state: HardState,
    /// The newest snapshot; a new log has one at index 0.
    pub(super) snapshot: SnapshotRecord,
    /// The entries after the snapshot, without gaps.
    pub(super) entries: Vec<Entry>,
}

/// The records of one file.
#[derive(Default)]
struct Segment {
    /// The checksum before its first record, and after its last.
    checksums: (u32, u32),
    owner: Option<Metadata>,
    state: Option<HardState>,
    snapshots: Vec<SnapshotRecord>,
    entries: Vec<Entry>,
}

impl Log {
    /// Reads the log in `directory`, which has the files `names`; `read` returns the bytes of one.
    /// The requests up to the entry `applied` count as inert, unless they concern leases or alarms.
    pub(super) fn read(
        directory: &Path,
        names: &[String],
        applied: u64,
        mut read: impl FnMut(&Path) -> Result<Bytes, ConversionError>,
    ) -> Result<Self, ConversionError> {
        let mut files: Vec<_> = names.iter().filter_map(|it| Some((numbers(it)?, it))).collect();
        files.sort_unstable();
        // Newest first.
        let mut segments: Vec<Segment> = Vec::new();
        for ((_sequence, first_index), name) in files.into_iter().rev() {
            let path = directory.join(name);
            let segment = Segment::parse(&read(&path)?, segments.is_empty(), applied);
            let segment = segment.map_err(|why| ConversionError::damaged(&path, why))?;
            if segments.last().is_some_and(|next| next.checksums.0 != segment.checksums.1) {
                return Err(ConversionError::damaged(&path, "the next file does not continue it"));
            }
            segments.push(segment);
            let state = segments.iter().find_map(|segment| segment.state).unwrap_or_default();
            let snapshots = segments.iter().flat_map(|segment| &segment.snapshots);
            // etcd records a snapshot from the leader before it commits it.
            let committed = snapshots.filter(|snapshot| snapshot.index <= state.commit);
            let newest = committed.max_by_key(|snapshot| snapshot.index).cloned();
            if let Some(snapshot) = newest.filter(|newest| first_index <= newest.index) {
                return Self::join(segments, state, snapshot)
                    .map_err(|why| ConversionError::damaged(directory, why));
            }
        }
        Err(ConversionError::damaged(
            directory,
            "the files from its last snapshot on are not all there",
        ))
    }

    fn join(
        segments: Vec<Segment>,
        state: HardState,
        snapshot: SnapshotRecord,
    ) -> Result<Self, LogDamage> {
        let owner = segments.first().and_then(|newest| newest.owner);
        let owner = owner.filter(|owner| owner.member_id != 0 && owner.cluster_id != 0);
        let owner = owner.filter(|owner| segments.iter().all(|one| one.owner == Some(*owner)));
        let owner = owner.ok_or(LogDamage::NoOwner)?;
        let mut entries: Vec<Entry> = Vec::new();
        for entry in segments.into_iter().rev().flat_map(|segment| segment.entries) {
            // An entry of a later leader replaces those from its index on.
            entries.truncate(entries.partition_point(|earlier| earlier.index < entry.index));
            if entry.index > snapshot.index {
                entries.push(entry);
            }
        }
        let mut last = snapshot.index;
        for entry in &entries {
            if entry.index - 1 != last {
                return Err(LogDamage::Gap { after: last, before: entry.index });
            }
            last = entry.index;
        }
        if state.commit > last {
            return Err(LogDamage::Short { last, committed: state.commit });
        }
        Ok(Self { owner, state, snapshot, entries })
    }

    /// The index of the last entry.
    pub(super) fn last_index(&self) -> u64 {
        self.entries.last().map_or(self.snapshot.index, |last| last.index)
    }
}

/// The sequence number and the first index in the name of a file; `None` for other files.
pub(super) fn numbers(name: &str) -> Option<(u64, u64)> {
    let (sequence, index) = name.strip_suffix(".wal")?.split_once('-')?;
    Some((u64::from_str_radix(sequence, 16).ok()?, u64::from_str_radix(index, 16).ok()?))
}

impl Segment {
    fn parse(file: &Bytes, is_last: bool, applied: u64) -> Result<Self, LogDamage> {
        let mut segment = Self::default();
        let mut at = 0;
        loop {
            let damaged = move || LogDamage::Record { at };
            let rest = &file[at..];
            let head = rest.first_chunk().map_or(0, |head| u64::from_le_bytes(*head));
            if head == 0 {
                return if is_last || is_zero(rest) { Ok(segment) } else { Err(damaged()) };
            }
            let [.., flags] = head.to_le_bytes();
            let padding = if flags & 0x80 == 0 { 0 } else { usize::from(flags & 7) };
            let len = usize::try_from(head << 8 >> 8).unwrap_or(usize::MAX);
            let start = at + FRAME_HEAD_LEN;
            let end = start.saturating_add(len).saturating_add(padding);
            let record =
                (end <= file.len()).then(|| Record::decode(file.slice(start..start + len)));
            match record.and_then(Result::ok).filter(|record| segment.continues(record, at)) {
                Some(record) => segment.add(record, applied).ok_or_else(damaged)?,
                None if is_last && is_torn(file, start, end) => return Ok(segment),
                None => return Err(damaged()),
            }
            at = end;
        }
    }

    /// Whether the record at the offset `at` has the right checksum, which then is the present one.
    fn continues(&mut self, record: &Record, at: usize) -> bool {
        if at == 0 {
            self.checksums = (record.checksum, record.checksum);
            return record.kind == CHECKSUM;
        }
        let is_right = crc32c::crc32c_append(self.checksums.1, &record.data) == record.checksum;
        if is_right {
            self.checksums.1 = record.checksum;
        }
        is_right
    }

    fn add(&mut self, Record { kind, data, .. }: Record, applied: u64) -> Option<()> {
        match kind {
            METADATA => self.owner = Some(Metadata::decode(data).ok()?),
            STATE => self.state = Some(HardState::decode(data).ok()?),
            SNAPSHOT => self.snapshots.push(SnapshotRecord::decode(data).ok()?),
            ENTRY => {
                let entry = RaftEntry::decode(data).ok()?;
                let kind = EntryKind::of(&entry, applied).unwrap_or(EntryKind::Unknown);
                self.entries.push(Entry { index: entry.index, term: entry.term, kind });
            }
            CHECKSUM if data.is_empty() => {}
            _ => return None,
        }
        Some(())
    }
}

/// Whether a sector between `start` and `end` was never written, which is how etcd tells a torn
/// write from damage.
fn is_torn(file: &[u8], start: usize, end: usize) -> bool {
    let Some(record) = file.get(start..end) else { return true };
    let (first, others) = record.split_at((SECTOR_LEN - start % SECTOR_LEN).min(record.len()));
    is_zero(first) || others.chunks(SECTOR_LEN).any(is_zero)
}

/// Compares whole sectors, since the last file has up to 64 MB of zeros.
fn is_zero(bytes: &[u8]) -> bool {
    bytes.chunks(SECTOR_LEN).all(|part| part == &[0; SECTOR_LEN][..part.len()])
}

impl EntryKind {
    /// `None` if the entry is not understood.
    fn of(entry: &RaftEntry, applied: u64) -> Option<Self> {
        match entry.kind {
            0 if entry.index <= applied => {
                Self::of_request(&entry.data, true).or(Some(Self::Inert))
            }
            0 => Self::of_request(&entry.data, false),
            1 => Some(Self::Members(Box::new(ConfChange::decode(entry.data.clone()).ok()?))),
            _ => None,
        }
    }

    /// By the numbers of the fields of `InternalRaftRequest`, which are in ascending order.
    fn of_request(request: &Bytes, is_applied: bool) -> Option<Self> {
        let mut fields = &request[..];
        while fields.has_remaining() {
            let (tag, wire_type) = decode_key(&mut fields).ok()?;
            return match tag {
                // The id and the header.
                1 | 100 => {
                    skip_field(wire_type, tag, &mut fields, DecodeContext::default()).ok()?;
                    continue;
                }
                // API v2, a range, a checkpoint of leases, a login, reads of users and roles, the
                // version of the cluster, the client URLs of a member, and a test of downgrades.
                2 | 3 | 11 | 1012 | 1013 | 1102 | 1106 | 1107 | 1202 | 1300..=1302 | 9900 => {
                    Some(Self::Inert)
                }
                // All but the grant and revocation of a lease, and an alarm.
                ..8 | 11.. if is_applied => Some(Self::Inert),
                _ => Some(Self::Request(request.to_vec())),
            };
        }
        Some(Self::Inert)
    }
}
