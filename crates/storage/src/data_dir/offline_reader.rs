//! Read-only access to the data directory of a stopped node, with the same checks as a start, or
//! to what is intact in one that fails them.

mod salvage;

use std::{collections::BTreeMap, sync::Arc};

use mainstay_world::Disk;

use crate::{
    data_dir::{
        damaged::DamagedDirectory,
        inventory::{FileInventory, list_files},
        node_record::{NodeRecord, NodeRecordError},
        scan::{ScannedFiles, read_files},
    },
    entry::{LogEntry, LogPosition},
    error::open::OpenError,
    snapshot::{
        SnapshotFile, SnapshotInfo,
        reader::{SnapshotReadError, SnapshotReader},
    },
    values::ValueFiles,
    vote::Vote,
    wal::{
        frame_index::FrameIndex,
        known_terms::TermSpan,
        reader::{FrameRange, READ_BYTES_MAX, ReadError, read_frames},
        recovery::{ReadLimits, ScannedLog, TornTail},
    },
};

/// Read-only access to the directory of a stopped node.
///
/// Every frame of the log was verified; the chunks of the snapshot are verified when they are read
/// ([`Self::snapshot_reader`]). The content may not be durable, so no node may use the directory
/// while this value exists.
pub struct OfflineReader {
    disk: Arc<dyn Disk>,
    directory: NodeRecord,
    vote: Option<Vote>,
    last: Option<LogPosition>,
    purged: Option<LogPosition>,
    entries: EntrySource,
    committed: Option<LogPosition>,
    snapshot: Option<Arc<SnapshotFile>>,
    torn_tail: Option<TornTail>,
}

/// Where the entries are.
enum EntrySource {
    /// A log that a start accepts, with the seeds of its segments.
    Whole(FrameIndex, BTreeMap<u64, u32>),
    /// These consecutive entries of a damaged one.
    Prefix(Box<DamagedDirectory>, Vec<TermSpan>),
}

/// Why a directory cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum OfflineReadError {
    /// The directory record cannot be used.
    #[error(transparent)]
    NodeRecord(#[from] NodeRecordError),
    /// There is no directory record: no node has ever used this directory.
    #[error("it holds no data of a node; give the directory that a node was started with")]
    Empty,
    /// The log, the vote or a snapshot cannot be used.
    #[error(transparent)]
    Files(#[from] OpenError),
}

impl OfflineReader {
    /// Reads the directory on `disk`, which may be a read-only disk.
    ///
    /// # Errors
    /// [`OfflineReadError`], in the same cases in which a start refuses the directory.
    pub async fn open(disk: Arc<dyn Disk>) -> Result<Self, OfflineReadError> {
        let directory = NodeRecord::load(&disk).await?.ok_or(OfflineReadError::Empty)?;
        let identity = directory.identity();
        let names = list_files(&disk).await?;

        // Keep no entries in memory, only the frame index.
        let limits = ReadLimits { cache_bytes: 0, copy_bytes_max: 0 };
        let files = read_files(&disk, &disk, &identity, &FileInventory::of(names), limits).await?;
        let covered = files.covered();
        let ScannedFiles { vote, mut snapshot, log, .. } = files;
        if let Some(snapshot) = &mut snapshot {
            let value_files = ValueFiles::read_only(Arc::clone(&disk), identity);
            snapshot.open_value_files(&value_files).await?;
        }
        let ScannedLog { mut replay, segments, newest, torn, .. } = log;
        let mut seeds: BTreeMap<u64, u32> =
            segments.iter().map(|segment| (segment.id, segment.seed)).collect();
        if let Some(newest) = newest {
            seeds.insert(newest.segment, newest.seed);
            newest.replay_in_place(&mut replay)?;
        }
        if let Some(covered) = covered.filter(|covered| replay.terms.ends_before(*covered)) {
            replay.purge(covered);
        }
        let (terms, frames) = (replay.terms, replay.frames);
        let last = terms.last().map(|last| last.index);
        let committed = replay.committed.filter(|committed| Some(committed.index) <= last);
        Ok(Self {
            directory,
            vote: vote.vote,
            last: terms.last(),
            purged: terms.purged(),
            entries: EntrySource::Whole(frames, seeds),
            committed,
            snapshot: snapshot.map(Arc::new),
            torn_tail: torn,
            disk,
        })
    }

    /// The directory record.
    #[must_use]
    pub const fn directory(&self) -> &NodeRecord {
        &self.directory
    }

    /// The vote; `None` if the node has never voted.
    #[must_use]
    pub const fn vote(&self) -> Option<Vote> {
        self.vote
    }

    /// The last entry, or the purge point if none follows it.
    #[must_use]
    pub const fn last(&self) -> Option<LogPosition> {
        self.last
    }

    /// The purge point: the last position that was purged.
    #[must_use]
    pub const fn purged(&self) -> Option<LogPosition> {
        self.purged
    }

    /// The saved commit index; the actual one may be higher.
    #[must_use]
    pub const fn committed(&self) -> Option<LogPosition> {
        self.committed
    }

    /// The newest snapshot.
    #[must_use]
    pub fn snapshot(&self) -> Option<&SnapshotInfo> {
        self.snapshot.as_ref().map(|file| &file.info)
    }

    /// The number and the bytes of the value files that the newest snapshot refers to.
    #[must_use]
    pub fn value_files(&self) -> (usize, u64) {
        let files = self.snapshot.as_ref().map_or(&[][..], |snapshot| &snapshot.value_files);
        (files.len(), files.iter().map(|file| file.bytes()).sum())
    }

    /// An incomplete write at the end of the log, or damage to the last batch, which looks the
    /// same.
    #[must_use]
    pub const fn torn_tail(&self) -> Option<&TornTail> {
        self.torn_tail.as_ref()
    }

    /// The bytes of log after the purge point, as stored on disk; 0 for a damaged one.
    #[must_use]
    pub const fn log_bytes(&self) -> u64 {
        match &self.entries {
            EntrySource::Whole(frames, _seeds) => frames.bytes(),
            EntrySource::Prefix(..) => 0,
        }
    }

    /// Opens the newest snapshot for reading; `None` if there is none.
    ///
    /// # Errors
    /// [`SnapshotReadError`]: the file cannot be read or is damaged.
    pub async fn snapshot_reader(&self) -> Result<Option<SnapshotReader>, SnapshotReadError> {
        let Some(snapshot) = &self.snapshot else { return Ok(None) };
        let (disk, identity) = (Arc::clone(&self.disk), self.directory.identity());
        SnapshotReader::open(disk, &identity, Arc::clone(snapshot)).await.map(Some)
    }

    /// Entries from `index` on, at least one if it exists; empty past the end.
    ///
    /// # Errors
    /// [`ReadError`] if the entries were purged, cannot be read, or changed on disk.
    pub async fn entries(&self, index: u64) -> Result<Vec<LogEntry>, ReadError> {
        if let Some(purged) = self.purged.filter(|purged| index <= purged.index) {
            return Err(ReadError::Purged { wanted: index, purged });
        }
        let end = self.last.map_or(0, |last| last.index.saturating_add(1));
        if index >= end {
            return Ok(Vec::new());
        }
        let (frames, seeds) = match &self.entries {
            EntrySource::Whole(frames, seeds) => (frames, seeds),
            EntrySource::Prefix(directory, spans) => {
                return salvage::entries(directory, spans, index).await;
            }
        };
        let frames = frames.contiguous(index..end, READ_BYTES_MAX);
        let Some(seed) = frames.first().and_then(|span| seeds.get(&span.segment)) else {
            return Ok(Vec::new());
        };
        let read = FrameRange { frames: &frames, seed: *seed, range: index..end };
        read_frames(&self.disk, &read, usize::MAX).await
    }
}

impl std::fmt::Debug for OfflineReader {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("OfflineReader")
            .field("directory", &self.directory)
            .field("last", &self.last())
            .finish_non_exhaustive()
    }
}
