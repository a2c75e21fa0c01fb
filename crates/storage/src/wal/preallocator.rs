//! The preallocator: prepares segments in advance and removes purged ones.
//!
//! It is a task beside the writer that keeps one spare segment ready: filled with zeros, synced,
//! renamed, and its name durable. So the writer can switch to it without delay. The task uses the
//! second I/O queue of the disk. A sync of the log still waits for what the device is writing,
//! which takes milliseconds for a MiB, so the zeros go out in small pieces, paced by the growth of
//! the log. If the log grows fast, zeros would double what the disk has to write, so the space is
//! only reserved.
//!
//! It also monitors the free space. The reserve is a full segment, of which the spare one is a
//! part, and space for one snapshot; the task publishes when the reserve is being used up, and when
//! it is restored.

use std::{io, sync::Arc, time::Duration};

use mainstay_world::{CrashPoint, FileId, Instant, random_u64, sleep, sleep_aligned};

use crate::{
    disk::{record_file::TEMPORARY, retrying_disk::TransientRetry},
    error::failure::{FreeSpaceState, StorageFailure, is_full},
    wal::{
        WalShared, WriterPhase,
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
}

/// A failed call, with its action and file.
struct FileError {
    action: &'static str,
    file: String,
    source: io::Error,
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
            let spare = self.ensure_spare().await;
            let has_spare_room = match spare {
                Ok(()) => {
                    self.retry = TransientRetry::from_now();
                    true
                }
                Err(file_error) if is_full(&file_error.source) => {
                    self.retry = TransientRetry::from_now();
                    false
                }
                Err(file_error) if self.retry.should_retry(&file_error.source) => true,
                Err(FileError { action, file, source }) => {
                    return self.shared.fail(StorageFailure::file(action, &file, source));
                }
            };
            self.publish_space(has_spare_room).await;
            tokio::select! {
                biased;
                () = self.shared.wake_preallocator.notified() => {}
                () = sleep_aligned(self.shared.options.space_check_interval) => {}
            }
        }
    }

    /// Creates a spare segment if there is none that is large enough.
    async fn ensure_spare(&mut self) -> Result<(), FileError> {
        let (len, too_small) = {
            let mut state = self.shared.state();
            let wanted = state.spare_bytes.next_multiple_of(crate::disk::SECTOR_LEN as u64);
            let too_small = state.spare.take_if(|spare| spare.len < wanted);
            if state.spare.is_some() {
                return Ok(());
            }
            (wanted, too_small)
        };
        if let Some(spare) = too_small {
            drop(self.shared.log_disk.close(spare.file));
            let name = segment_name(spare.id);
            let removed = self.shared.background_disk.remove(&name).await;
            removed.map_err(|source| FileError { action: "remove", file: name, source })?;
        }
        let id = self.next_id;
        self.next_id += 1;
        let name = segment_name(id);
        let last = self.begun_at.replace(Instant::now());
        let shorter_by = u32::try_from(self.shared.options.segment_bytes / len).unwrap_or(u32::MAX);
        let is_log_fast =
            last.is_some_and(|last| last.elapsed() < SHORT_SEGMENT_LIFE / shorter_by.max(1));
        let made = match self.make_segment(id, &name, len, is_log_fast).await {
            Ok(spare) => spare,
            Err(file_error) => {
                // It has one of these two names. If the removal fails, the next start removes the
                // file.
                let _ = self.shared.background_disk.remove(&format!("{name}{TEMPORARY}")).await;
                let _ = self.shared.background_disk.remove(&name).await;
                return Err(file_error);
            }
        };
        self.shared.state().spare = Some(made);
        self.shared.wake_writer.notify_one();
        Ok(())
    }

    async fn make_segment(
        &self,
        id: u64,
        name: &str,
        len: u64,
        is_log_fast: bool,
    ) -> Result<SpareSegment, FileError> {
        let disk = &self.shared.background_disk;
        let temporary = format!("{name}{TEMPORARY}");
        let file_error = |action| move |source| FileError { action, file: name.to_owned(), source };
        let identity = self.shared.identity;
        let (sector, seed) = segment_header(&identity, id, random_u64());
        let file = disk.create(&temporary).await.map_err(file_error("create"))?;
        let filled = async {
            if is_log_fast {
                disk.reserve(file, len).await.map_err(file_error("fill"))?;
            } else {
                self.fill(file, len)
                    .await
                    .map_err(|(action, source)| file_error(action)(source))?;
            }
            disk.write_at(file, 0, sector).await.map_err(file_error("write"))?;
            disk.sync_data(file).await.map_err(file_error("sync"))
        };
        let filled = filled.await;
        drop(disk.close(file));
        filled?;
        disk.rename(&temporary, name).await.map_err(file_error("rename"))?;
        self.shared.buggify.pause(CrashPoint::AfterSegmentRename).await;
        let entered = self.shared.sync_directory(disk).await;
        entered.map_err(file_error("enter in its directory"))?;
        let file = self.shared.log_disk.open(name).await.map_err(file_error("open"))?;
        Ok(SpareSegment { id, file, len, seed })
    }

    /// Fills a file with zeros; an error comes with its action.
    async fn fill(&self, file: FileId, len: u64) -> Result<(), (&'static str, io::Error)> {
        let disk = &self.shared.background_disk;
        let mut filled = 0;
        while filled < len {
            let step_end = len.min(filled + self.shared.options.preallocate_step_bytes);
            while filled < step_end {
                filled = self.next_piece(filled, step_end).await;
                disk.allocate(file, filled).await.map_err(|error| ("fill", error))?;
            }
            disk.sync_data(file).await.map_err(|error| ("sync", error))?;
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
        let (is_disk_full, spare_bytes) = {
            let state = self.shared.state();
            (state.is_disk_full, state.spare_bytes)
        };
        let (unfinished, newest) = {
            let state = self.shared.snapshots.state();
            (state.unfinished_bytes, state.current.as_ref().map_or(0, |newest| newest.info.bytes))
        };
        let has_values = !self.shared.value_files.all().is_empty();
        let options = &self.shared.options;
        let reserve =
            options.reserve(newest, has_values) + options.segment_bytes.saturating_sub(spare_bytes);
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
