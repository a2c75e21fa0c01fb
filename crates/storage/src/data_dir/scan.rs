//! Reading and verifying the vote, the snapshots and the log, without writing anything.
//!
//! It is the first step of a start, and all that the offline reader does to open a directory.

use std::{collections::BTreeMap, sync::Arc};

use mainstay_world::Disk;

use crate::{
    data_dir::inventory::FileInventory,
    entry::LogPosition,
    error::open::{FileAction, OpenError},
    identity::Identity,
    snapshot::{SnapshotFile, read_snapshot},
    vote::{VoteRecord, read_vote_file, vote_name},
    wal::recovery::{ReadLimits, ScannedLog, read_log},
};

/// The most bytes that are read of a vote file; the format needs less.
const VOTE_FILE_LEN_MAX: usize = 64 * 1024;

/// The content of a directory's files.
pub(crate) struct ScannedFiles {
    pub(crate) vote: VoteRecord,
    /// The newest snapshot.
    pub(crate) snapshot: Option<SnapshotFile>,
    pub(crate) older_snapshots: Vec<SnapshotFile>,
    pub(crate) log: ScannedLog,
}

impl ScannedFiles {
    /// The last position that the newest snapshot covers.
    pub(crate) fn covered(&self) -> Option<LogPosition> {
        self.snapshot.as_ref().and_then(|file| file.info.last)
    }
}

/// Reads vote, snapshots and log; writes nothing. Of each snapshot only the first and last records
/// are read.
pub(crate) async fn read_files(
    log_disk: &Arc<dyn Disk>,
    background_disk: &Arc<dyn Disk>,
    identity: &Identity,
    inventory: &FileInventory,
    limits: ReadLimits,
) -> Result<ScannedFiles, OpenError> {
    let vote = read_vote(log_disk, identity, inventory).await?;
    let mut snapshots = BTreeMap::new();
    let mut proven = vote.synced_frame;
    for (number, name) in &inventory.snapshots {
        let (file, end) = read_snapshot(background_disk, identity, name, *number).await?;
        proven = proven.max(end.synced_frame);
        snapshots.insert((file.info.last.map(|last| last.index), *number), file);
    }
    let snapshot = snapshots.pop_last().map(|(_rank, file)| file);
    let log = if inventory.segments.is_empty() {
        let present = if vote.vote.is_some() {
            Some("a vote")
        } else if snapshot.is_some() {
            Some("a snapshot")
        } else {
            None
        };
        if let Some(present) = present {
            return Err(OpenError::Missing { missing: "log", present });
        }
        ScannedLog::empty(limits.cache_bytes)
    } else {
        read_log(log_disk, identity, &inventory.segments, proven, limits).await?
    };
    let older_snapshots = snapshots.into_values().collect();
    let files = ScannedFiles { vote, snapshot, older_snapshots, log };
    files.log.check_beginning(files.covered())?;
    Ok(files)
}

/// The vote in the newest vote file; an empty directory has none.
async fn read_vote(
    log_disk: &Arc<dyn Disk>,
    identity: &Identity,
    inventory: &FileInventory,
) -> Result<VoteRecord, OpenError> {
    let Some(newest) = inventory.votes.last() else {
        let present = if !inventory.segments.is_empty() {
            "a log"
        } else if !inventory.snapshots.is_empty() {
            "a snapshot"
        } else {
            return Ok(VoteRecord::NONE);
        };
        return Err(OpenError::Missing { missing: "vote", present });
    };
    let name = vote_name(*newest);
    let failed = |source| OpenError::file(FileAction::Read, &name, source);
    let file = log_disk.open(&name).await.map_err(failed)?;
    let bytes = log_disk.read_at(file, 0, VOTE_FILE_LEN_MAX).await.map_err(failed)?;
    log_disk.close(file).await.map_err(failed)?;
    read_vote_file(&bytes, identity).map_err(|fault| OpenError::vote(&name, fault))
}
