//! Repairs files from verified memory, while the node serves and votes as before.
//!
//! Each repair keeps the damaged file or a copy of it, and fails if it cannot. What it has written
//! is read back from the device before anything is purged, and before the repair counts as done.

use std::{io, sync::atomic::Ordering::Relaxed, time::Duration};

use mainstay_replica::{
    damage::{Damage, FileDamage},
    values::mover::ValueMover,
};
use mainstay_storage::{
    FileScrubError, Identity, NODE_RECORD_FILE, NodeRecord, PEER_SECRET_FILE, ScrubbedFiles,
    count_kept_files, keep_copy, keep_first_copy, set_aside, trim_kept_files, value_file_id,
    value_file_name,
};
use mainstay_world::{self as world, Instant};

use crate::{events::RepairStep, running::RunningNode};

/// How long to wait until the entries of a damaged segment are applied, and then until they are
/// archived. A leader lets the ticks of an idle cluster wait for a minute, and a follower looks at
/// the archive as seldom.
const APPLY_WAIT_MAX: Duration = Duration::from_secs(15);
const ARCHIVE_WAIT_MAX: Duration = Duration::from_secs(150);

/// How often the kept files are counted while there are any.
const COUNT_INTERVAL: Duration = Duration::from_secs(10);

/// The bytes of damaged files that are kept; the oldest go after a later repair.
const KEPT_BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// How long its entries are kept for a follower that is behind; after that it gets a snapshot.
const FOLLOWERS_WAIT_MAX: Duration = Duration::from_secs(3);

/// How long to wait until a purged segment is removed.
const PURGE_WAIT_MAX: Duration = Duration::from_secs(30);

/// How often these conditions are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl RunningNode {
    /// Whether the damaged file is no longer in use, because a newer snapshot, a purge of the log
    /// or a rewrite of the values has replaced it in the ordinary way.
    pub(crate) fn is_file_gone(&self, damage: &Damage) -> bool {
        let storage = &self.storage;
        match damage {
            Damage::Snapshot(FileDamage { file, .. }) => {
                storage.snapshot().is_none_or(|newest| newest.file_name != *file)
            }
            Damage::Log(FileDamage { file, .. }) => storage.segment_end(file).is_none(),
            Damage::Value(FileDamage { file, .. }) => {
                let in_use = storage.value_files().all();
                in_use.iter().all(|value_file| value_file_name(value_file.id()) != *file)
            }
            _ => false,
        }
    }

    /// Whether the damaged log segment `file` is still needed, so that it cannot be purged. It is
    /// needed until all its entries are applied and, if there is an archive, archived. This waits a
    /// limited time for both. With `may_seal`, the segment is first closed to further entries; if
    /// that fails, it counts as needed.
    pub(crate) async fn is_segment_needed(&self, file: &str, may_seal: bool) -> bool {
        if may_seal && self.storage.seal_segment(file).await.is_err() {
            return true;
        }
        let end = self.storage.segment_end(file).unwrap_or(0);
        let is_archived =
            || self.member.archive_floor.archived().is_none_or(|archived| archived >= end);
        let is_applied = || *self.store.applied_index().borrow() >= end;
        // Asks for these entries to be archived without the usual delay.
        self.member.archive_floor.hurry(end);
        let may_purge = wait_until_true(APPLY_WAIT_MAX, is_applied).await
            && wait_until_true(ARCHIVE_WAIT_MAX, is_archived).await;
        !may_purge
    }

    /// Repairs the damaged file. Returns a description of what was done, for the log of repairs.
    pub(crate) async fn repair_file(&self, damage: &Damage) -> io::Result<String> {
        match damage {
            Damage::Snapshot(FileDamage { file, .. }) => self.rewrite_snapshot(file).await,
            Damage::Log(FileDamage { file, .. }) => self.purge_segment(file).await,
            Damage::SmallFile(FileDamage { file, .. }) => self.rewrite_small_file(file).await,
            Damage::Value(FileDamage { file, .. }) => self.empty_value_file(file).await,
            _ => Err(io::Error::other("it is no damage to a file")),
        }
    }

    /// Moves all values out of the damaged value `file`, and takes a snapshot that no longer refers
    /// to that file. The caller must have fetched the damaged values from peers. This also works
    /// for a deleted file, because the node still has it open. Returns a description of what was
    /// done.
    async fn empty_value_file(&self, file: &str) -> io::Result<String> {
        let files = self.storage.value_files();
        let damaged_id = value_file_id(file);
        for value_file in files.all() {
            if Some(value_file.id()) == damaged_id {
                // No further values are written to the damaged file.
                value_file.retire();
            }
        }
        let mut mover = ValueMover::new(files.clone(), self.storage.value_options());
        let mut store = self.store.clone();
        // The 0 means that there is no pause between batches.
        mover.rewrite(&mut store, |value_file| Some(value_file.id()) == damaged_id, 0).await?;
        let index = self.member.take_snapshot().await?;
        self.read_back(ScrubbedFiles::Snapshot, None).await?;
        Ok(format!("the snapshot of entry {index} needs no value of {file}"))
    }

    /// Replaces the damaged snapshot `file` by a new snapshot of the store in memory, and then sets
    /// the damaged file aside. Returns a description of what was done.
    async fn rewrite_snapshot(&self, file: &str) -> io::Result<String> {
        // The pin keeps the new snapshot from deleting the damaged one.
        let damaged = self.storage.pin_snapshot().filter(|pin| pin.file_name() == file);
        let index = self.snapshot_of_verified_memory().await?;
        // The damaged snapshot is still the newest if it covers more entries than the store has
        // applied. It must then stay in place, since Raft stops if it cannot open its newest
        // snapshot.
        if self.storage.snapshot().is_some_and(|newest| newest.file_name == file) {
            return Err(io::Error::other(format!("{file} is ahead of the store")));
        }
        if let Some(damaged) = damaged {
            match set_aside(&self.disk, damaged.file_name()).await {
                Ok(kept_name) => self.note_kept(file, &kept_name),
                // The damage may be that the file is missing.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(format!("a snapshot of entry {index}, from verified memory, has replaced {file}"))
    }

    /// Gets rid of the damaged log segment `file`: keeps a copy, takes a snapshot that covers its
    /// entries, gives followers a moment to fetch them, and purges the log up to its end. Returns a
    /// description of what was done.
    async fn purge_segment(&self, file: &str) -> io::Result<String> {
        self.keep_copy(file).await?;
        let end = self.storage.segment_end(file).unwrap_or(0);
        let index = self.snapshot_of_verified_memory().await?;
        if index < end {
            return Err(io::Error::other(format!("entry {end} of {file} is not applied yet")));
        }
        let is_replicated =
            || self.member.index_needed_by_members().is_none_or(|needed| needed >= end);
        // A timeout is no error: a follower that is still behind gets a snapshot instead.
        wait_until_true(FOLLOWERS_WAIT_MAX, is_replicated).await;
        self.member.purge_log(end).await;
        let is_purged = || self.storage.segment_end(file).is_none();
        if !wait_until_true(PURGE_WAIT_MAX, is_purged).await {
            return Err(io::Error::other(format!("{file} was not purged in time")));
        }
        Ok(format!("a snapshot of entry {index}, from verified memory, has replaced {file}"))
    }

    /// Keeps a copy of `file`, which holds the node record, the secret or the vote. Then writes it
    /// again from memory, and reads it back. Returns a description of what was done.
    async fn rewrite_small_file(&self, file: &str) -> io::Result<String> {
        self.keep_copy(file).await?;
        let own = &self.member.identity;
        if file == NODE_RECORD_FILE {
            let Identity { cluster_id, node_id, epoch } = own.owner();
            let removed = self.store.is_removed(node_id);
            let record = NodeRecord { node_id, cluster_id, epoch, name: own.name.clone(), removed };
            record.save(&self.disk).await?;
            self.read_back(ScrubbedFiles::Small, Some(file)).await?;
        } else if file == PEER_SECRET_FILE {
            own.secret.rewrite_file().await?;
            if own.secret.is_file_damaged().await {
                return Err(io::Error::other(format!("{file} is damaged again")));
            }
        } else {
            // Any other small file holds the Raft vote.
            self.storage.rewrite_vote().await.map_err(io::Error::other)?;
            self.read_back(ScrubbedFiles::Small, Some("vote-")).await?;
        }
        Ok(format!("{file} was written again from memory"))
    }

    /// Checks the store in memory against its hash, takes a snapshot of it, and reads that back
    /// from the device. Returns the last log index in the snapshot.
    async fn snapshot_of_verified_memory(&self) -> io::Result<u64> {
        let verified = self.store.verify_memory().await;
        verified.map_err(|damage| io::Error::other(damage.to_string()))?;
        let index = self.member.take_snapshot().await?;
        self.read_back(ScrubbedFiles::Snapshot, None).await?;
        Ok(index)
    }

    /// Reads `files` back from the device, and fails if one is damaged. With a `prefix`, damage to
    /// files whose names do not begin with it is ignored. An interrupted read is restarted once.
    async fn read_back(&self, files: ScrubbedFiles, prefix: Option<&str>) -> io::Result<()> {
        let mut scrub = self.storage.scrub(files);
        let mut may_repeat = true;
        loop {
            match scrub.step().await {
                Ok(None) => return Ok(()),
                Ok(Some(_bytes)) => {}
                Err(FileScrubError::Damaged { file, .. })
                    if prefix.is_some_and(|prefix| !file.starts_with(prefix)) => {}
                // A newer snapshot may have replaced the one that was read.
                Err(FileScrubError::Interrupted(_)) if may_repeat => {
                    scrub = self.storage.scrub(files);
                    may_repeat = false;
                }
                Err(error) => return Err(io::Error::other(format!("after the repair, {error}"))),
            }
        }
    }

    /// Keeps the count of set-aside damaged files up to date. It counts whenever the known damage
    /// changes, and periodically while there are such files, since an operator may remove them.
    pub(crate) async fn count_kept_files(&self) {
        let mut reports = self.store.damage().subscribe();
        loop {
            let count = count_kept_files(&self.disk).await.unwrap_or(0);
            self.state.kept_files.store(count, Relaxed);
            tokio::select! {
                biased;
                changed = reports.changed() => if changed.is_err() { return },
                () = world::sleep(COUNT_INTERVAL), if count > 0 => {}
            }
        }
    }

    /// Deletes the oldest set-aside damaged files while they exceed [`KEPT_BYTES_MAX`]. Call it
    /// only after a verified repair, since until then they may hold the only copy of some data.
    pub(crate) async fn trim_kept_files(&self) {
        let removed = trim_kept_files(&self.disk, KEPT_BYTES_MAX).await.unwrap_or_default();
        if !removed.is_empty() {
            let text = format!("1 GiB of newer files is kept; removed: {}", removed.join(", "));
            self.state.event(RepairStep::Kept, &text);
        }
    }

    /// Keeps a copy of the damaged `file` as evidence. A file that is missing is no error.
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

    /// Keeps a copy of the damaged value `file` as evidence, unless an earlier try has made one.
    pub(crate) async fn keep_value_file(&self, file: &str) -> io::Result<()> {
        let kept = keep_first_copy(&self.disk, file).await;
        let failed = |error| io::Error::other(format!("no copy of {file} can be kept: {error}"));
        if let Some(kept) = kept.map_err(failed)? {
            self.note_kept(file, &kept);
        }
        Ok(())
    }

    /// Records the event that the damaged `file` is preserved under the name `kept`.
    fn note_kept(&self, file: &str, kept: &str) {
        self.state.event(RepairStep::Kept, &format!("{file} is kept as {kept}"));
    }
}

/// Polls `condition` until it is true or `limit` has passed, and returns whether it became true.
async fn wait_until_true(limit: Duration, condition: impl Fn() -> bool) -> bool {
    let started = Instant::now();
    while !condition() {
        if started.elapsed() >= limit {
            return false;
        }
        world::sleep(POLL_INTERVAL).await;
    }
    true
}
