//! The handle that the layers above use for the log, the vote and the snapshots.

pub(crate) mod missing_files;
pub(crate) mod open;
pub(crate) mod replace;
pub(crate) mod scrub;

use std::{ops::Range, sync::Arc, time::Duration};

use tokio::sync::{oneshot, watch};

use crate::{
    entry::{LogEntry, LogPosition},
    error::failure::{FreeSpaceState, StorageFailure},
    options::{ValueOptions, log_bytes_beside},
    snapshot::{
        SnapshotInfo,
        reader::{SnapshotReadError, SnapshotReader},
        writer::SnapshotTarget,
    },
    values::ValueFiles,
    vote::Vote,
    wal::{
        WalShared, WalState, WriterPhase,
        known_terms::KnownTerms,
        reader::{self, ReadError},
        sync_stats::SyncStats,
        write_queue::{QueuedWalWrite, SyncCallback},
    },
};

/// The size limit of an entry's payload in bytes.
pub const ENTRY_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The log, the vote and the snapshots of a data directory. Clones are handles to the same storage.
///
/// When the last handle is dropped, queued items are still written and then the tasks end;
/// [`Storage::shutdown`] waits for that.
#[derive(Clone)]
pub struct Storage {
    handle: Arc<CloseOnDrop>,
}

/// Closes the storage when the last handle is dropped.
struct CloseOnDrop {
    shared: Arc<WalShared>,
    /// The file and the offset at which a reader of a snapshot last found damage.
    snapshot_damage: watch::Sender<Option<(String, u64)>>,
}

/// The progress of the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SyncProgress {
    /// The last durable position.
    pub synced: Option<LogPosition>,
    /// The age of the oldest pending write or sync of log, vote or probe.
    pub oldest_unfinished: Option<Duration>,
}

impl Storage {
    pub(crate) fn new(shared: Arc<WalShared>) -> Self {
        Self { handle: Arc::new(CloseOnDrop { shared, snapshot_damage: watch::Sender::default() }) }
    }

    /// Appends entries to the log. They are readable at once. `on_synced` is called when they are
    /// durable; it runs in the writer's task, so it must not block.
    ///
    /// # Panics
    /// If the entries do not continue the log, or one is larger than [`ENTRY_BYTES_MAX`].
    pub fn append(&self, entries: Vec<LogEntry>, on_synced: SyncCallback) {
        let mut state = self.shared().state();
        if let Some(reason) = stop_reason(&state) {
            drop(state);
            return on_synced(Err(reason));
        }
        for entry in entries {
            assert!(entry.payload.len() <= ENTRY_BYTES_MAX, "an entry is too large");
            if let Err(gap) = state.log.append(entry.position()) {
                panic!("entries are appended without gaps: {gap}");
            }
            state.cache.push(entry.clone());
            state.queue.push(QueuedWalWrite::Entry(entry));
        }
        state.queue.push(QueuedWalWrite::Synced(on_synced));
        drop(state);
        self.shared().wake_writer.notify_one();
    }

    /// The entries of `range` up to `bytes_max` of payload, but at least one if the first exists.
    /// Empty if `range` starts past the end of the log.
    ///
    /// # Errors
    /// [`ReadError`]: the entries were purged, cannot be read, or changed on disk.
    pub async fn read(
        &self,
        range: Range<u64>,
        bytes_max: usize,
    ) -> Result<Vec<LogEntry>, ReadError> {
        self.try_read(range, bytes_max).await.inspect_err(|error| {
            if let Some(failure) = reader::as_failure(error) {
                self.shared().fail(failure);
            }
        })
    }

    /// As [`Self::read`], for entries that this node does not need itself: storage goes on after
    /// an error.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub async fn try_read(
        &self,
        range: Range<u64>,
        bytes_max: usize,
    ) -> Result<Vec<LogEntry>, ReadError> {
        reader::try_read(self.shared(), range, bytes_max).await
    }

    /// The terms of the log and its [last entry](Self::last), at one moment.
    #[must_use]
    pub fn known_terms(&self) -> (KnownTerms, Option<LogPosition>) {
        let state = self.shared().state();
        let mut terms = state.log.known_terms();
        if let Some(committed) = state.committed {
            terms.note_committed(committed);
        }
        (terms, state.log.last())
    }

    /// The last entry, durable or not, or the purge point if none follows it.
    #[must_use]
    pub fn last(&self) -> Option<LogPosition> {
        self.shared().state().log.last()
    }

    /// The purge point: the last position that was purged.
    #[must_use]
    pub fn purged(&self) -> Option<LogPosition> {
        self.shared().state().log.purged()
    }

    /// The position at `index`, if there is an entry or the purge point.
    #[must_use]
    pub fn position_at(&self, index: u64) -> Option<LogPosition> {
        self.shared().state().log.position_at(index)
    }

    /// The bytes of log after the purge point, as stored on disk.
    #[must_use]
    pub fn log_bytes(&self) -> u64 {
        self.shared().state().frames.bytes()
    }

    /// The bytes of log after `index`, with the precision of a batch.
    #[must_use]
    pub fn bytes_since(&self, index: u64) -> u64 {
        self.shared().state().frames.bytes_since(index)
    }

    /// The largest index that is followed by at least `bytes` of log; `None` if the log is smaller.
    #[must_use]
    pub fn index_at_bytes_from_end(&self, bytes: u64) -> Option<u64> {
        self.shared().state().frames.index_at_bytes_from_end(bytes)
    }

    /// Saves the vote, after all earlier appends; it is durable when this returns.
    ///
    /// # Errors
    /// [`StorageFailure`]; the node must then not act on this vote.
    ///
    /// # Panics
    /// If its term is below that of the durable vote.
    pub async fn save_vote(&self, vote: Vote) -> Result<(), StorageFailure> {
        assert!(self.vote().is_none_or(|saved| saved.term <= vote.term), "the term only grows");
        self.submit_and_wait(|_state, done| vec![QueuedWalWrite::Vote(vote, done)]).await
    }

    /// The durable vote.
    #[must_use]
    pub fn vote(&self) -> Option<Vote> {
        self.shared().state().vote
    }

    /// Removes every entry after `index`, or all after the purge point. Readers stop seeing them at
    /// once; the truncation is durable when this returns.
    ///
    /// # Errors
    /// [`StorageFailure`]; the entries may or may not reappear after a restart.
    pub async fn truncate_after(&self, index: Option<u64>) -> Result<(), StorageFailure> {
        self.submit_and_wait(|state, done| {
            let before = state.log.last();
            state.log.truncate_after(index);
            let last = state.log.last();
            if last == before {
                return vec![QueuedWalWrite::Synced(done)];
            }
            state.cache.truncate_after(last.map(|last| last.index));
            let end = last.map(|last| last.index);
            if state.synced.map(|synced| synced.index) > end {
                state.synced = last;
            }
            vec![QueuedWalWrite::Truncate(last), QueuedWalWrite::Synced(done)]
        })
        .await
    }

    /// Purges the entries up to `upto`, which a snapshot must cover. If the log does not contain
    /// exactly that entry, it is emptied and continues after it. The purge is written with the next
    /// batch; whole segments are removed in the background.
    pub fn purge(&self, upto: LogPosition) {
        {
            let mut state = self.shared().state();
            if stop_reason(&state).is_some() || !purge(&mut state, upto) {
                return;
            }
            state.queue.push(QueuedWalWrite::Purge(upto));
        }
        self.shared().wake_preallocator.notify_one();
    }

    /// Call after a snapshot was installed: purges the log up to the snapshot's last entry, or
    /// empties the log if it does not contain that entry. Durable when this returns.
    ///
    /// # Errors
    /// [`StorageFailure`]. The next start repeats the purge, so nothing needs to be undone.
    pub async fn purge_for_snapshot(&self, last: LogPosition) -> Result<(), StorageFailure> {
        let outcome = self.submit_and_wait(|state, done| {
            if purge(state, last) {
                vec![QueuedWalWrite::Purge(last), QueuedWalWrite::Synced(done)]
            } else {
                vec![QueuedWalWrite::Synced(done)]
            }
        });
        let outcome = outcome.await;
        self.shared().wake_preallocator.notify_one();
        outcome
    }

    /// Records the commit index. It is written with the next batch and never causes a sync.
    pub fn save_committed(&self, committed: LogPosition) {
        self.shared().state().committed = Some(committed);
    }

    /// The recorded commit index.
    #[must_use]
    pub fn committed(&self) -> Option<LogPosition> {
        self.shared().state().committed
    }

    /// The progress of the disk; never blocks. Call it in the node's scope, because ages are
    /// measured with the node's clock.
    #[must_use]
    pub fn progress(&self) -> SyncProgress {
        let state = self.shared().state();
        let oldest_unfinished = state.io_started.map(mainstay_world::Instant::elapsed);
        SyncProgress { synced: state.synced, oldest_unfinished }
    }

    /// Statistics of the duration of syncs.
    #[must_use]
    pub fn sync_stats(&self) -> SyncStats {
        self.shared().state().syncs.stats()
    }

    /// The durations of the syncs since the last call, at most the newest 1,000. That of a large
    /// batch is scaled down to 256 KiB.
    #[must_use]
    pub fn take_sync_times(&self) -> Vec<Duration> {
        self.shared().state().syncs.take()
    }

    /// The failure that ended storage, published at once. Callbacks receive it
    /// [`failure_report_delay`](crate::StorageOptions::failure_report_delay) later.
    #[must_use]
    pub fn failure(&self) -> watch::Receiver<Option<StorageFailure>> {
        self.shared().failure.subscribe()
    }

    /// Whether the reserve is intact: the next segment, and space for a snapshot.
    #[must_use]
    pub fn space(&self) -> watch::Receiver<FreeSpaceState> {
        self.shared().space.subscribe()
    }

    /// The bytes that log and snapshots hold now, and those that they need with their reserve when
    /// the log is at its longest, for a snapshot of `state_bytes`. The free space plus the first,
    /// less the second, does not change with snapshots and purges.
    #[must_use]
    pub fn space_held_and_needed(&self, state_bytes: u64) -> (u64, u64) {
        let (options, log_bytes) = (&self.shared().options, self.log_bytes());
        let unused_value_bytes = self.unused_value_bytes();
        let has_values = !self.value_files().all().is_empty();
        let reserve = options.reserve(state_bytes, has_values);
        // What is kept after a snapshot, and what is written until the next one.
        let longest_log = options.log_bytes_min.max(state_bytes / 2)
            + self.log_bytes_between_snapshots(state_bytes, self.value_files().live_bytes());
        let snapshots = self.shared().snapshots.state();
        let newest = snapshots.current.as_ref().map_or(0, |newest| newest.info.bytes);
        // Unused value files bring the next snapshot nearer, as log does.
        let log_bytes = log_bytes + unused_value_bytes;
        let held = log_bytes + newest + snapshots.unfinished_bytes;
        (held, longest_log.max(log_bytes) + state_bytes + reserve)
    }

    /// The place to which a new snapshot and its values are written.
    #[must_use]
    pub fn snapshot_target(&self) -> SnapshotTarget {
        SnapshotTarget {
            snapshots: Arc::clone(&self.shared().snapshots),
            synced_frame: self.shared().state().synced_frame,
            value_files: self.value_files().clone(),
            value_options: self.value_options(),
        }
    }

    /// The value files of the directory.
    #[must_use]
    pub fn value_files(&self) -> &ValueFiles {
        &self.shared().value_files
    }

    /// The options for values with which it was opened.
    #[must_use]
    pub fn value_options(&self) -> ValueOptions {
        self.shared().options.values
    }

    /// The bytes of the value files that only the newest snapshot needs: the next one frees them.
    #[must_use]
    pub fn unused_value_bytes(&self) -> u64 {
        self.unused_value_lengths().iter().sum()
    }

    /// The number of those files.
    #[must_use]
    pub fn unused_value_files(&self) -> usize {
        self.unused_value_lengths().len()
    }

    fn unused_value_lengths(&self) -> Vec<u64> {
        let snapshot = self.shared().snapshots.state().current.clone();
        let files = snapshot.iter().flat_map(|snapshot| &snapshot.value_files);
        let unused = files.filter(|file| file.live_bytes() == 0 && !file.is_being_written());
        unused.map(|file| file.bytes()).collect()
    }

    /// The log that causes no snapshot of `state_bytes` that refers to `cold_bytes`.
    #[must_use]
    pub fn log_bytes_between_snapshots(&self, state_bytes: u64, cold_bytes: u64) -> u64 {
        let shared = self.shared();
        let beside_cold = log_bytes_beside(cold_bytes, shared.identity.node_id);
        shared.options.log_bytes_min.max(state_bytes).max(beside_cold)
    }

    /// The newest finished snapshot.
    #[must_use]
    pub fn snapshot(&self) -> Option<SnapshotInfo> {
        self.shared().snapshots.state().current.as_ref().map(|snapshot| snapshot.info.clone())
    }

    /// Opens the newest snapshot for reading; `None` if there is none. Its file is kept until the
    /// reader is dropped.
    ///
    /// # Errors
    /// [`SnapshotReadError`]: the file cannot be read or is damaged.
    pub async fn snapshot_reader(&self) -> Result<Option<SnapshotReader>, SnapshotReadError> {
        let snapshot = self.shared().snapshots.state().current.clone();
        let Some(snapshot) = snapshot else { return Ok(None) };
        let disk = Arc::clone(&self.shared().background_disk);
        let reports = &self.handle.snapshot_damage;
        let opened = SnapshotReader::open(disk, &self.shared().identity, snapshot).await;
        let reader = opened.inspect_err(|error| error.report_damage(reports))?;
        Ok(Some(reader.reporting_to(reports.clone())))
    }

    /// The file and the offset at which a reader of a snapshot last found damage.
    #[must_use]
    pub fn snapshot_damage(&self) -> watch::Receiver<Option<(String, u64)>> {
        self.handle.snapshot_damage.subscribe()
    }

    /// Writes the queued items and ends the tasks. Later calls are refused with
    /// [`StorageFailure::Stopped`]. On a full disk, queued items are dropped without
    /// acknowledgement.
    pub async fn shutdown(&self) {
        self.shared().close();
        let mut ended = self.shared().ended.subscribe();
        // The sender is part of `self`, so the channel cannot be closed.
        let _ = ended.wait_for(|ended| *ended).await;
    }

    /// As [`Self::shutdown`], and waits until the spare segment is left alone, too, so that the
    /// directory can be opened again or moved. This must be the only handle.
    pub async fn close(self) {
        self.shutdown().await;
        self.shared().wake_preallocator.notify_one();
        let mut ended = self.shared().ended.subscribe();
        drop(self);
        // The channel closes when the last task has dropped the shared state.
        while ended.changed().await.is_ok() {}
    }

    /// Queues the items that `items` returns and waits until they are durable.
    async fn submit_and_wait(
        &self,
        items: impl FnOnce(&mut WalState, SyncCallback) -> Vec<QueuedWalWrite>,
    ) -> Result<(), StorageFailure> {
        let (sender, outcome) = oneshot::channel();
        {
            let mut state = self.shared().state();
            if let Some(reason) = stop_reason(&state) {
                return Err(reason);
            }
            // The caller may have stopped waiting; the items are written anyway.
            let done: SyncCallback = Box::new(move |outcome| drop(sender.send(outcome)));
            for item in items(&mut state, done) {
                state.queue.push(item);
            }
        }
        self.shared().wake_writer.notify_one();
        outcome.await.unwrap_or(Err(StorageFailure::Stopped))
    }

    fn shared(&self) -> &Arc<WalShared> {
        &self.handle.shared
    }
}

/// Why new items are refused, if they are.
fn stop_reason(state: &WalState) -> Option<StorageFailure> {
    match &state.phase {
        WriterPhase::Running => None,
        WriterPhase::Closing => Some(StorageFailure::Stopped),
        WriterPhase::Ended(reason) => Some(reason.clone()),
    }
}

/// Purges the log as readers see it; returns whether anything changed.
fn purge(state: &mut WalState, upto: LogPosition) -> bool {
    if state.log.purged().is_some_and(|purged| purged.index >= upto.index) {
        return false;
    }
    if state.log.purge(upto) {
        state.cache.purge(upto.index);
    } else {
        state.cache.truncate_after(None);
    }
    state.frames.purge(upto.index);
    true
}

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.shared.close();
    }
}

impl std::fmt::Debug for Storage {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let state = self.shared().state();
        formatter
            .debug_struct("Storage")
            .field("purged", &state.log.purged())
            .field("last", &state.log.last())
            .field("synced", &state.synced)
            .finish_non_exhaustive()
    }
}
