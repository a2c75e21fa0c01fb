//! The repairs of files from verified memory, during which the node serves and votes as before.
//!
//! Each keeps the damaged file or a copy of it, and fails rather than do without.

use std::{io, sync::Arc, time::Duration};

use mainstay_storage::{
    NODE_RECORD_FILE, NodeRecord, Storage, keep_copy, keep_first_copy, set_aside, value_file_name,
};
use mainstay_world::{self as world, Disk, Instant};

use crate::{
    apply::SharedStore,
    damage::{Damage, FileDamage},
    log::{archive_floor::ArchiveFloor, retention::LogRetention},
    repair::{events::RepairStep, state::RepairState},
};

/// How long to wait until the entries of a damaged segment are applied and archived.
const SETTLE_MAX: Duration = Duration::from_secs(15);

/// How long its entries are kept for a follower that is behind; after that it gets a snapshot.
const FOLLOWERS_WAIT_MAX: Duration = Duration::from_secs(3);

/// How long to wait until a purged segment is removed.
const PURGE_WAIT_MAX: Duration = Duration::from_secs(30);

/// How often these conditions are checked.
const INTERVAL: Duration = Duration::from_millis(50);

/// The files of a running node, and what they are written from.
pub(crate) struct FileRepair {
    pub(crate) storage: Storage,
    pub(crate) store: SharedStore,
    pub(crate) retention: Arc<LogRetention>,
    pub(crate) archive_floor: ArchiveFloor,
    /// The I/O queue that the log does not wait for.
    pub(crate) disk: Arc<dyn Disk>,
    /// The record of the directory.
    pub(crate) directory: NodeRecord,
    pub(crate) state: Arc<RepairState>,
}

impl FileRepair {
    /// Whether the damaged file was replaced or purged in the ordinary way.
    pub(super) fn is_gone(&self, damage: &Damage) -> bool {
        match damage {
            Damage::Snapshot(FileDamage { file, .. }) => {
                self.storage.snapshot().is_none_or(|newest| newest.file_name != *file)
            }
            Damage::Log(FileDamage { file, .. }) => self.storage.segment_end(file).is_none(),
            Damage::Value(FileDamage { file, .. }) => {
                self.storage.value_files().all().iter().all(|it| value_file_name(it.id()) != *file)
            }
            _ => false,
        }
    }

    /// Whether the segment `file` has entries that are not applied and archived within a while.
    /// With `may_seal`, it gets no further ones.
    pub(super) async fn is_segment_needed(&self, file: &str, may_seal: bool) -> bool {
        if may_seal && self.storage.seal_segment(file).await.is_err() {
            return true;
        }
        let end = self.storage.segment_end(file).unwrap_or(0);
        let is_archived = || self.archive_floor.archived().is_none_or(|archived| archived >= end);
        !holds_within(SETTLE_MAX, || *self.store.applied_index().borrow() >= end && is_archived())
            .await
    }

    /// Repairs the damage to a file; returns what was done, as a clause.
    pub(super) async fn repair(&self, damage: &Damage) -> io::Result<String> {
        match damage {
            Damage::Snapshot(FileDamage { file, .. }) => self.rewrite_snapshot(file).await,
            Damage::Log(FileDamage { file, .. }) => self.purge_segment(file).await,
            Damage::SmallFile(FileDamage { file, .. }) => self.rewrite_small_file(file).await,
            Damage::Value(FileDamage { file, .. }) => {
                // The values were fetched before; the old snapshot still refers to their places.
                let index = self.retention.take_snapshot().await?;
                Ok(format!("the snapshot of entry {index} needs no damaged value of {file}"))
            }
            _ => Err(io::Error::other("it is no damage to a file")),
        }
    }

    async fn rewrite_snapshot(&self, file: &str) -> io::Result<String> {
        let damaged = self.storage.pin_snapshot().filter(|pin| pin.file_name() == file);
        let index = self.snapshot_of_verified_memory().await?;
        // Only now: Raft ends if it cannot open the newest snapshot.
        if self.storage.snapshot().is_some_and(|newest| newest.file_name == file) {
            return Err(io::Error::other(format!("{file} is ahead of the store")));
        }
        if let Some(damaged) = damaged {
            self.note_kept(file, &set_aside(&self.disk, damaged.file_name()).await?);
        }
        Ok(format!("a snapshot of entry {index}, from verified memory, has replaced {file}"))
    }

    async fn purge_segment(&self, file: &str) -> io::Result<String> {
        self.keep_copy(file).await?;
        let end = self.storage.segment_end(file).unwrap_or(0);
        let index = self.snapshot_of_verified_memory().await?;
        if index < end {
            return Err(io::Error::other(format!("entry {end} of {file} is not applied yet")));
        }
        let is_replicated = || self.retention.needed().is_none_or(|needed| needed >= end);
        holds_within(FOLLOWERS_WAIT_MAX, is_replicated).await;
        self.retention.purge_now(end).await;
        if !holds_within(PURGE_WAIT_MAX, || self.storage.segment_end(file).is_none()).await {
            return Err(io::Error::other(format!("{file} was not purged in time")));
        }
        Ok(format!("a snapshot of entry {index}, from verified memory, has replaced {file}"))
    }

    async fn rewrite_small_file(&self, file: &str) -> io::Result<String> {
        self.keep_copy(file).await?;
        if file == NODE_RECORD_FILE {
            let removed = self.store.is_removed(self.directory.node_id);
            NodeRecord { removed, ..self.directory.clone() }.save(&self.disk).await?;
        } else {
            self.storage.rewrite_vote().await.map_err(io::Error::other)?;
        }
        Ok(format!("{file} was written again from memory"))
    }

    async fn snapshot_of_verified_memory(&self) -> io::Result<u64> {
        self.store.verify_memory().await.map_err(|damage| io::Error::other(damage.to_string()))?;
        self.retention.take_snapshot().await
    }

    async fn keep_copy(&self, file: &str) -> io::Result<()> {
        match keep_copy(&self.disk, file).await {
            Ok(kept) => self.note_kept(file, &kept),
            // The damage may be that it is missing.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                return Err(io::Error::other(format!("no copy of {file} can be kept: {error}")));
            }
        }
        Ok(())
    }

    /// Keeps a copy of a value file, unless it has one.
    pub(super) async fn keep_value_file(&self, file: &str) -> io::Result<()> {
        let kept = keep_first_copy(&self.disk, file).await;
        let failed = |error| io::Error::other(format!("no copy of {file} can be kept: {error}"));
        if let Some(kept) = kept.map_err(failed)? {
            self.note_kept(file, &kept);
        }
        Ok(())
    }

    fn note_kept(&self, file: &str, kept: &str) {
        self.state.event(RepairStep::Kept, &format!("{file} is kept as {kept}"));
    }
}

/// Waits for `condition`, at most for `limit`; returns whether it holds.
async fn holds_within(limit: Duration, condition: impl Fn() -> bool) -> bool {
    let started = Instant::now();
    while !condition() {
        if started.elapsed() >= limit {
            return false;
        }
        world::sleep(INTERVAL).await;
    }
    true
}
