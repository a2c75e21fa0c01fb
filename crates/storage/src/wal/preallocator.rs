//! The preallocator: prepares segments in advance and removes purged ones.
//!
//! It is a task beside the writer that keeps one spare segment ready: filled with zeros, synced,
//! renamed, and its name durable. So the writer can switch to it without delay. The task uses the
//! second I/O queue of the disk. A sync of the log still waits for what the device is writing,
//! which takes milliseconds for a MiB, so the zeros go out in small pieces, paced by the growth of
//! the log. If the log grows fast, zeros would double what the disk has to write, so the space is
//! only reserved.
//!
//! It also keeps the reserve for a full disk: the space of a full segment, in the spare one and in
//! [`ReserveFiles`], and free space for one snapshot. The task publishes when the reserve is being
//! used up, and when it is restored.

use std::{io, sync::Arc, time::Duration};

use mainstay_world::{CrashPoint, FileId, Instant, random_u64, sleep, sleep_aligned};

use crate::{
    disk::{record_file::TEMPORARY, retrying_disk::TransientRetry},
    error::failure::{FreeSpaceState, StorageFailure, is_full},
    options::next_snapshot_bytes,
    wal::{
        WalShared, WriterPhase,
        reserve::ReserveFiles,
        segment::{SpareSegment, segment_header, segment_name},
    },
};

/// Zeros are written in pieces of this size, with this pause, as long as that is fast enough.
const PIECE_BYTES: u64 = 64 * 1024;
const PIECE_PAUSE: Duration = Duration::from_millis(2);
/// The spare segment is filled at least this many times as fast as the active one.
const LEAD: u64 = 3;
/// While a full segment lasts less than this, the next one is not filled with zeros.
const SHORT_SEGMENT_LIFE: Duration = Duration::from_secs(1);

/// The task that keeps the next segment ready.
pub(crate) struct Preallocator {
    pub(crate) shared: Arc<WalShared>,
    /// The id of the next segment.
    pub(crate) next_id: u64,
    /// A shortage of descriptors or memory, which is tolerated for a while.
    pub(crate) retry: TransientRetry,
    /// When the last spare segment was begun.
    pub(crate) begun_at: Option<Instant>,
    pub(crate) reserve: ReserveFiles,
}

/// Where the space of a new segment comes from.
enum Space {
    /// Zeros are written.
    Zeros,
    /// It is only allocated.
    Allocated,
    /// This file of the reserve has it.
    Reserved(String),
}

impl Preallocator {
    /// Runs until the writer ends.
    pub(crate) async fn run(mut self) {
        loop {
            if self.shared.failed().is_some()
                || matches!(self.shared.state().phase, WriterPhase::Ended(_))
            {
                return;
            }
            self.remove_purged().await;
            let has_spare_room = match self.ensure_spare_and_reserve().await {
                Ok(()) => {
                    self.retry = TransientRetry::from_now();
                    true
                }
                Err(failure) if failure.cause().is_some_and(is_full) => {
                    self.retry = TransientRetry::from_now();
                    false
                }
                Err(failure) if failure.cause().is_some_and(|it| self.retry.should_retry(it)) => {
                    true
                }
                Err(failure) => return self.shared.fail(failure),
            };
            self.publish_space(has_spare_room).await;
            tokio::select! {
                biased;
                () = self.shared.wake_preallocator.notified() => {}
                () = sleep_aligned(self.shared.options.space_check_interval) => {}
            }
        }
    }

    /// Holds the space of a full segment, in a spare one and in the files of the reserve.
    async fn ensure_spare_and_reserve(&mut self) -> Result<(), StorageFailure> {
        match self.ensure_spare().await {
            // The unfinished file was deleted, perhaps with the whole directory. It had no entries.
            Err(gone) if gone.cause().map(io::Error::kind) == Some(io::ErrorKind::NotFound) => {
                self.ensure_spare().await?
            }
            outcome => outcome?,
        }
        // The writer may have taken the spare segment already, and then wakes this task again.
        let Some(spare_len) = self.shared.state().spare.as_ref().map(|spare| spare.len) else {
            return Ok(());
        };
        let held = self.hold_reserve(self.shared.options.segment_bytes.saturating_sub(spare_len));
        held.await.map_err(|source| StorageFailure::file("fill", "reserve", source))
    }

    /// Holds `bytes` in the files of the reserve, but not in the space that the next snapshot needs:
    /// only a snapshot frees log.
    async fn hold_reserve(&mut self, bytes: u64) -> io::Result<()> {
        let newest = self.shared.snapshots.state().current.as_ref().map(|newest| newest.info.bytes);
        self.reserve.hold(bytes, newest.map_or(0, next_snapshot_bytes)).await
    }

    /// Creates a spare segment if there is none that is large enough.
    async fn ensure_spare(&mut self) -> Result<(), StorageFailure> {
        let (len, len_min, too_small) = {
            let mut state = self.shared.state();
            let len_min = state.spare_bytes_min;
            let too_small = state.spare.take_if(|spare| spare.len < len_min);
            if state.spare.is_some() {
                return Ok(());
            }
            let len = state.spare_bytes.max(len_min);
            (len.next_multiple_of(crate::disk::SECTOR_LEN as u64), len_min, too_small)
        };
        if let Some(spare) = too_small {
            drop(self.shared.log_disk.close(spare.file));
            let name = segment_name(spare.id);
            let removed = self.shared.background_disk.remove(&name).await;
            removed.map_err(|source| StorageFailure::file("remove", &name, source))?;
        }
        let last = self.begun_at.replace(Instant::now());
        let shorter_by = u32::try_from(self.shared.options.segment_bytes / len).unwrap_or(u32::MAX);
        let is_log_fast =
            last.is_some_and(|last| last.elapsed() < SHORT_SEGMENT_LIFE / shorter_by.max(1));
        let space = if is_log_fast { Space::Allocated } else { Space::Zeros };
        let made = match self.make_or_remove(len, space).await {
            Err(full) if full.cause().is_some_and(is_full) => {
                // The disk may still have room for a smaller segment, as after a start.
                drop(self.hold_reserve(self.shared.options.segment_bytes).await);
                let (file, len) = self.reserve.take(len_min).await.ok_or(full)?;
                self.make_or_remove(len, Space::Reserved(file)).await?
            }
            made => made?,
        };
        self.shared.state().spare = Some(made);
        self.shared.wake_writer.notify_one();
        Ok(())
    }

    /// Makes the next segment; after a failure, it removes what exists of it.
    async fn make_or_remove(
        &mut self,
        len: u64,
        space: Space,
    ) -> Result<SpareSegment, StorageFailure> {
        let (id, name) = (self.next_id, segment_name(self.next_id));
        self.next_id += 1;
        let temporary = match &space {
            Space::Reserved(file) => file.clone(),
            Space::Zeros | Space::Allocated => format!("{name}{TEMPORARY}"),
        };
        let made = self.make_segment(id, &temporary, len, &space).await;
        if made.is_err() {
            // It has one of these two names. If the removal fails, the next start removes the file.
            let _ = self.shared.background_disk.remove(&temporary).await;
            let _ = self.shared.background_disk.remove(&name).await;
        }
        made
    }

    async fn make_segment(
        &self,
        id: u64,
        temporary: &str,
        len: u64,
        space: &Space,
    ) -> Result<SpareSegment, StorageFailure> {
        let (disk, name) = (&self.shared.background_disk, &segment_name(id));
        let file_error = |action| move |source| StorageFailure::file(action, name, source);
        let identity = self.shared.identity;
        let (sector, seed) = segment_header(&identity, id, random_u64());
        let file = match space {
            Space::Reserved(_) => disk.open(temporary).await.map_err(file_error("open"))?,
            _ => disk.create(temporary).await.map_err(file_error("create"))?,
        };
        let filled = async {
            if let Space::Zeros = space {
                self.fill(file, name, len).await?;
            } else {
                disk.reserve(file, len).await.map_err(file_error("fill"))?;
            }
            disk.write_at(file, 0, sector).await.map_err(file_error("write"))?;
            disk.sync_data(file).await.map_err(file_error("sync"))
        };
        let filled = filled.await;
        drop(disk.close(file));
        filled?;
        disk.rename(temporary, name).await.map_err(file_error("rename"))?;
        self.shared.buggify.pause(CrashPoint::AfterSegmentRename).await;
        let entered = self.shared.sync_directory(disk).await;
        entered.map_err(file_error("enter in its directory"))?;
        let file = self.shared.log_disk.open(name).await.map_err(file_error("open"))?;
        Ok(SpareSegment { id, file, len, seed })
    }

    /// Fills a file with zeros; an error comes with its action.
    async fn fill(&self, file: FileId, name: &str, len: u64) -> Result<(), StorageFailure> {
        let file_error = |action| move |source| StorageFailure::file(action, name, source);
        let disk = &self.shared.background_disk;
        let mut filled = 0;
        while filled < len {
            let step_end = len.min(filled + self.shared.options.preallocate_step_bytes);
            while filled < step_end {
                filled = self.next_piece(filled, step_end).await;
                disk.allocate(file, filled).await.map_err(file_error("fill"))?;
            }
            disk.sync_data(file).await.map_err(file_error("sync"))?;
        }
        Ok(())
    }

    /// The end offset of the next write of zeros, at most `end`. While the spare segment is ahead
    /// of the log, this pauses and advances by one piece; otherwise it advances enough to catch up.
    async fn next_piece(&self, filled: u64, end: u64) -> u64 {
        let due = {
            let state = self.shared.state();
            if state.is_running() { state.active_bytes.saturating_mul(LEAD) } else { end }
        };
        let next = (due - due % PIECE_BYTES).max(filled + PIECE_BYTES).min(end);
        if due < filled && next < end {
            sleep(PIECE_PAUSE).await;
        }
        next
    }

    /// Removes the segments that contain no more entries of the log.
    async fn remove_purged(&self) {
        let mut removed = false;
        while let Some(id) = self.next_purged() {
            let name = segment_name(id);
            match self.shared.background_disk.remove(&name).await {
                Ok(()) => removed = true,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                // The file is harmless; the next start tries to remove it again.
                Err(error) => tracing::warn!(%name, %error, "cannot remove a purged segment"),
            }
        }
        if removed
            && let Err(error) = self.shared.sync_directory(&self.shared.background_disk).await
        {
            tracing::warn!(%error, "cannot sync the directory after segments were removed");
        }
    }

    /// Removes the oldest segment from the list, if it is not needed, and returns its id.
    fn next_purged(&self) -> Option<u64> {
        let mut state = self.shared.state();
        let oldest = state.segments.front()?.id;
        let active = state.segments.back()?.id;
        let needed = state.frames.oldest_segment().unwrap_or(active).min(active);
        // A snapshot must cover the entries of a segment before its removal; the next start
        // verifies that.
        let purged = state.log.purged()?.index;
        let covered = self.shared.snapshots.state().current.as_ref()?.info.last?.index;
        if oldest >= needed || purged > covered {
            return None;
        }
        state.segments.pop_front();
        Some(oldest)
    }

    /// Publishes whether the reserve is intact.
    async fn publish_space(&self, has_spare_room: bool) {
        let free = match self.shared.background_disk.free_bytes().await {
            Ok(free) => free,
            Err(error) => {
                tracing::warn!(%error, "cannot ask for the free space");
                u64::MAX
            }
        };
        let is_disk_full = self.shared.state().is_disk_full;
        let (unfinished, newest) = {
            let state = self.shared.snapshots.state();
            (state.unfinished_bytes, state.current.as_ref().map_or(0, |newest| newest.info.bytes))
        };
        let has_values = !self.shared.value_files.all().is_empty();
        let reserve = self.shared.options.reserve(newest, has_values);
        let is_intact =
            has_spare_room && !is_disk_full && free.saturating_add(unfinished) >= reserve;
        let now = if is_intact { FreeSpaceState::Ok } else { FreeSpaceState::ReserveUsed };
        let changed = self.shared.space.send_if_modified(|state| {
            let changed = *state != now;
            *state = now;
            changed
        });
        if changed {
            match now {
                FreeSpaceState::Ok => tracing::info!(
                    free_bytes = free,
                    reserve_bytes = reserve,
                    "the disk of the data directory has room again"
                ),
                FreeSpaceState::ReserveUsed => tracing::warn!(
                    free_bytes = free,
                    reserve_bytes = reserve,
                    "the disk of the data directory is nearly full: its reserve is in use"
                ),
            }
            self.shared.wake_writer.notify_one();
        }
    }
}
