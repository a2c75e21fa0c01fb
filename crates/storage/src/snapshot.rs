//! Snapshot files: their names, their metadata, and their removal.
//!
//! A snapshot is written under a temporary name, synced, and renamed to
//! `snapshot-<index>-<term>-<number>`; after that it is immutable. The number increases with every
//! snapshot of the directory, so two snapshots of the same position have different names. Only the
//! newest is kept. A replaced snapshot that is being read is removed when its last reader is
//! dropped.

pub(crate) mod format;
pub(crate) mod reader;
pub(crate) mod writer;

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use bytes::Bytes;
use mainstay_codec::{FILE_HEADER_LEN, FileKind, checksum};
use mainstay_world::{Buggify, Disk};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use self::format::{
    RecordHeader, SNAPSHOT_END_LEN, SNAPSHOT_FORMAT, SNAPSHOT_RECORD_LEN, SnapshotHead,
    SnapshotRecordKind, SnapshotTrailer, read_end, read_value_list, value_list_len,
};
use crate::{
    entry::LogPosition,
    error::{
        corruption::{CorruptionKind, SnapshotFormatError},
        open::{FileAction, OpenError},
    },
    identity::Identity,
    values::{ValueFile, ValueFiles},
};

const PREFIX: &str = "snapshot-";

/// A finished snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotInfo {
    /// The last entry that it covers; `None` for the initial state.
    pub last: Option<LogPosition>,
    /// The metadata that the layers above passed to [`crate::SnapshotTarget::begin`].
    pub meta: Bytes,
    /// Length of the file in bytes.
    pub bytes: u64,
    /// The bytes of its chunks, not compressed.
    pub content_bytes: u64,
    /// Name of the file.
    pub file_name: String,
}

/// The name of a snapshot's file.
pub(crate) fn snapshot_name(last: Option<LogPosition>, number: u64) -> String {
    match last {
        Some(LogPosition { index, term }) => {
            format!("{PREFIX}{index:020}-{term:020}-{number:010}")
        }
        None => format!("{PREFIX}none-none-{number:010}"),
    }
}

/// The number of the snapshot with this file name.
pub(crate) fn snapshot_number(name: &str) -> Option<u64> {
    let mut parts = name.strip_prefix(PREFIX)?.split('-');
    let (_index, _term, number) = (parts.next()?, parts.next()?, parts.next()?);
    let sound = parts.next().is_none() && number.bytes().all(|byte| byte.is_ascii_digit());
    if sound { number.parse().ok() } else { None }
}

/// A finished snapshot's file, removed when it was replaced and has no more readers.
pub(crate) struct SnapshotFile {
    pub(crate) info: SnapshotInfo,
    pub(crate) number: u64,
    disk: Arc<dyn Disk>,
    superseded: AtomicBool,
    /// The ids and lengths of the value files, as the file lists them.
    listed: Vec<(u64, u64)>,
    /// The value files by id, each pinned once.
    pub(crate) value_files: Vec<Arc<ValueFile>>,
}

impl SnapshotFile {
    pub(crate) const fn new(info: SnapshotInfo, number: u64, disk: Arc<dyn Disk>) -> Self {
        let superseded = AtomicBool::new(false);
        Self { info, number, disk, superseded, listed: Vec::new(), value_files: Vec::new() }
    }

    /// Opens the value files that a snapshot from before the start refers to.
    pub(crate) async fn open_value_files(&mut self, files: &ValueFiles) -> Result<(), OpenError> {
        while let Some(&(id, len)) = self.listed.get(self.value_files.len()) {
            self.value_files.push(files.open(id, len).await?);
        }
        Ok(())
    }

    /// As [`Self::open_value_files`], whether or not they are there.
    pub(crate) fn assume_value_files(&mut self, files: &ValueFiles) {
        self.value_files = self.listed.iter().map(|&(id, len)| files.assume(id, len)).collect();
    }

    /// The value file with this id, if the snapshot refers to it.
    pub(crate) fn value_file(&self, id: u64) -> Option<&Arc<ValueFile>> {
        let at = self.value_files.binary_search_by_key(&id, |file| file.id()).ok()?;
        Some(&self.value_files[at])
    }

    /// Marks the snapshot as replaced: its file is removed when the last reader is dropped.
    pub(crate) fn supersede(&self) {
        self.superseded.store(true, Ordering::Relaxed);
    }

    /// Whether this snapshot covers more of the log than `other`, or the same and was written
    /// later.
    pub(crate) fn is_newer_than(&self, other: &Self) -> bool {
        let rank = |file: &Self| (file.info.last.map(|last| last.index), file.number);
        rank(self) > rank(other)
    }
}

impl Drop for SnapshotFile {
    fn drop(&mut self) {
        if self.superseded.load(Ordering::Relaxed) {
            // The call submits the removal; a file that remains is removed at the next start.
            drop(self.disk.remove(&self.info.file_name));
            self.value_files.iter().for_each(|file| file.unpin());
        }
    }
}

/// The initial value of the checksum chain.
pub(crate) fn chain_seed(file_header: &[u8]) -> u32 {
    checksum(0, file_header)
}

/// Reads the first and the last records of a snapshot; the chunks are verified when they are read.
pub(crate) async fn read_snapshot(
    disk: &Arc<dyn Disk>,
    identity: &Identity,
    name: &str,
    number: u64,
) -> Result<(SnapshotFile, SnapshotTrailer), OpenError> {
    let failed = |action| move |source| OpenError::File { action, file: name.to_owned(), source };
    let damaged =
        |offset| move |fault| OpenError::damaged(name, offset, CorruptionKind::Snapshot(fault));
    let file = disk.open(name).await.map_err(failed(FileAction::Open))?;
    let bytes = disk.length(file).await.map_err(failed(FileAction::Measure))?;
    let front_len = FILE_HEADER_LEN + SNAPSHOT_RECORD_LEN;
    let front = disk.read_at(file, 0, front_len).await.map_err(failed(FileAction::Read))?;
    let checked = identity.check(&front, FileKind::Snapshot, SNAPSHOT_FORMAT);
    checked.map_err(|source| OpenError::foreign(name, source))?;
    let (header, record) = front.split_at(FILE_HEADER_LEN);
    let record = RecordHeader::read(record).map_err(damaged(header.len() as u64))?;
    let body = disk.read_at(file, front_len as u64, record.body_len).await;
    let body = body.map_err(failed(FileAction::Read))?;
    let head =
        read_head(record, chain_seed(header), &body).map_err(damaged(header.len() as u64))?;
    let end_at = bytes.saturating_sub(SNAPSHOT_END_LEN as u64);
    let end =
        disk.read_at(file, end_at, SNAPSHOT_END_LEN).await.map_err(failed(FileAction::Read))?;
    let end = read_end(&end).map_err(damaged(end_at))?;
    let mut listed = Vec::new();
    if end.value_files > 0 {
        let len = value_list_len(end.value_files as usize);
        let list_at = end_at.saturating_sub(len as u64);
        let list = disk.read_at(file, list_at, len).await.map_err(failed(FileAction::Read))?;
        listed = read_value_list(&list).map_err(damaged(list_at))?;
    }
    disk.close(file).await.map_err(failed(FileAction::Close))?;
    let (content_bytes, file_name) = (end.bytes, name.to_owned());
    let info = SnapshotInfo { last: head.last, meta: head.meta, bytes, content_bytes, file_name };
    let mut file = SnapshotFile::new(info, number, Arc::clone(disk));
    file.listed = listed;
    Ok((file, end))
}

fn read_head(
    record: RecordHeader,
    seed: u32,
    body: &[u8],
) -> Result<SnapshotHead, SnapshotFormatError> {
    if record.kind != SnapshotRecordKind::Head || body.len() != record.body_len {
        return Err(SnapshotFormatError::Head);
    }
    record.check(seed, body)?;
    mainstay_codec::decode(body, body.len()).map_err(|_malformed| SnapshotFormatError::Head)
}

/// What the writers of snapshots share with the rest of storage.
pub(crate) struct SnapshotStore {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) identity: Identity,
    pub(crate) buggify: Buggify,
    /// A snapshot is synced whenever this many more bytes were written.
    pub(crate) sync_bytes: u64,
    /// Notified when a snapshot is finished, since segments may be removable then.
    pub(crate) on_finished: Arc<Notify>,
    pub(crate) state: Mutex<SnapshotState>,
}

/// The mutable part of a [`SnapshotStore`].
pub(crate) struct SnapshotState {
    /// The newest durable snapshot; only one that covers at least as much replaces it.
    pub(crate) current: Option<Arc<SnapshotFile>>,
    /// Above the numbers of all snapshots in the data directory.
    pub(crate) next_number: u64,
    /// The bytes of unfinished snapshots.
    pub(crate) unfinished_bytes: u64,
}

impl SnapshotStore {
    pub(crate) fn state(&self) -> MutexGuard<'_, SnapshotState> {
        self.state.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_carry_position_and_number() {
        let name = snapshot_name(Some(LogPosition { index: 7, term: 2 }), 3);
        assert_eq!(name, "snapshot-00000000000000000007-00000000000000000002-0000000003");
        assert_eq!(snapshot_number(&name), Some(3));
        assert_eq!(snapshot_number(&snapshot_name(None, 4)), Some(4));
        for foreign in ["snapshot-1-2", "snapshot-1-2-3.tmp", "snapshot-1-2-3-4", "log-1-2-3"] {
            assert_eq!(snapshot_number(foreign), None, "{foreign}");
        }
    }
}
