//! Opening a directory: read and verify everything, then make the result durable.
//!
//! A power loss between any two of these steps leaves a directory that can be opened again:
//!
//! 1. read the vote, the first and last records of the snapshots, and the log; refuse files that
//!    are damaged or belong to others
//! 2. write the vote to a new file, sync it, rename it, sync the directory
//! 3. write the end of the log to a new segment, sync it, rename it, sync the directory
//! 4. remove the replaced files
//!
//! Only then is the content of the log reported. The vote is written before the log, so a directory
//! with a log but no vote must have lost its vote.

use std::sync::Arc;

use mainstay_world::{BoxFuture, Buggify, Disk, Instant, NodeEvent, planted, spawn_critical_job};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::{
    data_dir::{
        inventory::{FileInventory, list_files},
        scan::{ScannedFiles, read_files},
    },
    disk::{
        probe::{DiskProbe, PROBE},
        retrying_disk::{RetryingDisk, TransientRetry},
    },
    entry::LogPosition,
    error::{
        failure::FreeSpaceState,
        open::{FileAction, OpenError},
    },
    identity::Identity,
    options::StorageOptions,
    snapshot::{SnapshotInfo, SnapshotState, SnapshotStore},
    storage::Storage,
    values::{ValueFiles, value_file_name},
    vote::{Vote, VoteFile, VoteRecord, vote_name},
    wal::{
        WalShared, WalState, WriterPhase,
        preallocator::Preallocator,
        record::LogEnd,
        recovery::{
            ReadLimits, ScannedLog, TornTail,
            replay::LogReplay,
            rewrite_tail::{TailRewriteTarget, rewrite_tail},
        },
        reserve::ReserveFiles,
        segment::{ActiveSegment, SegmentInfo, segment_name},
        sync_stats::SyncRecorder,
        write_queue::WriteQueue,
        writer::{RecordedEnd, WalWriter},
    },
};

/// The content of a directory when it was opened. All of it is durable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveredState {
    /// The vote; `None` if the node has never voted.
    pub vote: Option<Vote>,
    /// The purge point: the last position that was purged.
    pub purged: Option<LogPosition>,
    /// The last entry, or the purge point if none follows it.
    pub last: Option<LogPosition>,
    /// The saved commit index; the actual one may be higher.
    pub committed: Option<LogPosition>,
    /// The newest snapshot.
    pub snapshot: Option<SnapshotInfo>,
    /// The incomplete, unacknowledged write at the end of the log, if there was one; for logging.
    pub torn_tail: Option<TornTail>,
}

/// The two I/O queues of the disk and the parameters that all steps need.
struct StorageOpener {
    log_disk: Arc<dyn Disk>,
    background_disk: Arc<dyn Disk>,
    identity: Identity,
    options: StorageOptions,
    buggify: Buggify,
}

impl Storage {
    /// Opens the data directory on `log_disk`, or creates its first files. `background_disk` is a
    /// second I/O queue to the same directory, used for everything except writes to log and vote.
    ///
    /// Starts two tasks in the caller's scope. The content reported in [`RecoveredState`] is
    /// durable.
    ///
    /// # Errors
    /// [`OpenError`]: the directory belongs to another node, is damaged, or cannot be read or
    /// written.
    ///
    /// # Panics
    /// If the options are out of bounds.
    pub fn open(
        log_disk: Arc<dyn Disk>,
        background_disk: Arc<dyn Disk>,
        identity: Identity,
        options: StorageOptions,
        buggify: Buggify,
    ) -> BoxFuture<'static, Result<(Self, RecoveredState), OpenError>> {
        Box::pin(async move {
            options.assert_valid();
            let log_disk = RetryingDisk::over(log_disk);
            let background_disk = RetryingDisk::over(background_disk);
            StorageOpener { log_disk, background_disk, identity, options, buggify }.run().await
        })
    }
}

impl StorageOpener {
    async fn run(self) -> Result<(Storage, RecoveredState), OpenError> {
        let inventory = FileInventory::of(list_files(&self.log_disk).await?);

        let free_bytes = self.log_disk.free_bytes().await.unwrap_or(u64::MAX);
        let limits = ReadLimits {
            cache_bytes: self.options.cache_bytes,
            copy_bytes_max: self.options.start_copy_bytes(free_bytes),
        };
        let Self { log_disk, background_disk, identity, .. } = &self;
        let files = read_files(log_disk, background_disk, identity, &inventory, limits).await?;
        let covered = files.covered();
        let ScannedFiles { vote, mut snapshot, older_snapshots, log: found } = files;
        let next_id = inventory.next_value_file();
        let value_files =
            ValueFiles::new(Arc::clone(&self.background_disk), self.identity, next_id);
        if let Some(snapshot) = &mut snapshot {
            snapshot.open_value_files(&value_files).await?;
        }
        // Not earlier: a directory that is refused stays as it is.
        self.remove(inventory.leftovers.iter().cloned()).await;

        let unreferenced = inventory
            .value_files
            .iter()
            .filter(|id| snapshot.as_ref().is_none_or(|it| it.value_file(**id).is_none()));
        let unreferenced: Vec<String> = unreferenced.map(|id| value_file_name(*id)).collect();
        if !unreferenced.is_empty() {
            // An older snapshot may refer to them, so the name of the newest one must be durable.
            self.sync_directory().await?;
            self.remove(unreferenced.into_iter()).await;
        }
        // Remove the old spare segment first: on a full disk, its space is needed for the next
        // steps.
        let (unused, used): (Vec<u64>, Vec<u64>) =
            inventory.segments.iter().partition(|id| found.is_unused(**id));
        self.remove(unused.into_iter().map(segment_name)).await;

        let next_vote = inventory.votes.last().map_or(1, |newest| newest + 1);
        let (vote_file, vote) = self.rewrite_vote(next_vote, vote).await?;
        let torn_tail = found.torn.clone();
        let log = self.rewrite_log(found, covered, inventory.next_segment).await?;
        let probe = DiskProbe::open(Arc::clone(&self.log_disk), inventory.has_probe).await;
        let probe = probe.map_err(|source| OpenError::file(FileAction::Create, PROBE, source))?;

        let old_votes = inventory.votes.iter().map(|number| vote_name(*number));
        let old_segments = used.into_iter().filter(|id| !log.keeps(*id));
        let old_snapshots = older_snapshots.into_iter().map(|file| file.info.file_name.clone());
        let replaced = old_votes.chain(old_segments.map(segment_name)).chain(old_snapshots);
        self.remove(replaced).await;
        let recovered = RecoveredState {
            vote: vote.vote,
            purged: log.replay.terms.purged(),
            last: log.replay.terms.last(),
            committed: log.committed(),
            snapshot: snapshot.as_ref().map(|file| file.info.clone()),
            torn_tail,
        };
        let next_snapshot = inventory.snapshots.iter().map(|(number, _name)| number + 1).max();
        let snapshots = SnapshotState {
            current: snapshot.map(Arc::new),
            next_number: next_snapshot.unwrap_or(1),
            unfinished_bytes: 0,
        };
        Ok((self.start(log, &recovered, (snapshots, value_files), vote_file, probe), recovered))
    }

    /// Starts the writer and the preallocator on the recovered state.
    fn start(
        self,
        log: RewrittenLog,
        recovered: &RecoveredState,
        (snapshots, value_files): (SnapshotState, ValueFiles),
        vote_file: VoteFile,
        probe: DiskProbe,
    ) -> Storage {
        let RewrittenLog { replay, segments, active, end, next_id } = log;
        let written = replay.terms.clone();
        let state = WalState {
            queue: WriteQueue::default(),
            phase: WriterPhase::Running,
            log: replay.terms,
            cache: replay.cache,
            frames: replay.frames,
            synced: recovered.last,
            // The last frame is an end mark, whose loss is no damage.
            synced_frame: end.sequence - u64::from(recovered.last.is_some()),
            committed: recovered.committed,
            vote: recovered.vote,
            vote_file_name: vote_file.name().to_owned(),
            segments: segments.into(),
            spare: None,
            is_disk_full: false,
            active_bytes: active.offset,
            spare_bytes: self.options.next_segment_bytes(active.len),
            spare_bytes_min: 0,
            io_started: None,
            syncs: SyncRecorder::default(),
        };
        let wake_preallocator = Arc::new(Notify::new());
        let snapshots = Arc::new(SnapshotStore {
            disk: Arc::clone(&self.background_disk),
            identity: self.identity,
            buggify: self.buggify.clone(),
            sync_bytes: self.options.snapshot_sync_bytes,
            on_finished: Arc::clone(&wake_preallocator),
            state: Mutex::new(snapshots),
        });
        let shared = Arc::new(WalShared {
            state: Mutex::new(state),
            snapshots,
            value_files,
            identity: self.identity,
            log_disk: self.log_disk,
            background_disk: self.background_disk,
            options: self.options,
            buggify: self.buggify,
            wake_writer: Notify::new(),
            wake_preallocator,
            failure: watch::Sender::new(None),
            space: watch::Sender::new(FreeSpaceState::Ok),
            ended: watch::Sender::new(false),
        });
        let committed = recovered.committed;
        let writer = WalWriter {
            shared: Arc::clone(&shared),
            active,
            end,
            written,
            has_unsynced: false,
            is_marked: true,
            committed,
            vote_file,
            recorded_end: RecordedEnd { synced_frame: 0, written: (Instant::now(), end.segment) },
            probe,
        };
        let preallocator = Preallocator {
            begun_at: None,
            reserve: ReserveFiles::new(
                Arc::clone(&shared.background_disk),
                shared.options.segment_bytes,
            ),
            shared: Arc::clone(&shared),
            next_id,
            retry: TransientRetry::from_now(),
        };
        // Both return when the storage is closed or has failed, which they report themselves.
        spawn_critical_job("log-writer", writer.run());
        spawn_critical_job("log-supply", preallocator.run());
        Storage::new(shared)
    }

    /// Removes obsolete files. A file that cannot be removed is harmless.
    async fn remove(&self, names: impl Iterator<Item = String>) {
        for name in names {
            if let Err(error) = self.background_disk.remove(&name).await {
                tracing::warn!(%name, %error, "cannot remove a file that is not needed");
            }
        }
    }

    /// Writes the vote to a new file, because the one that was read may not be durable.
    async fn rewrite_vote(
        &self,
        file_number: u64,
        found: VoteRecord,
    ) -> Result<(VoteFile, VoteRecord), OpenError> {
        let record = VoteRecord { number: found.number + 1, ..found };
        let created = VoteFile::create(&self.log_disk, &self.identity, file_number, &record).await;
        let file = created.map_err(|source| {
            OpenError::file(FileAction::Write, &vote_name(file_number), source)
        })?;
        self.sync_directory().await?;
        Ok((file, record))
    }

    /// Makes the end of the log durable in a new segment.
    async fn rewrite_log(
        &self,
        found: ScannedLog,
        covered: Option<LogPosition>,
        id: u64,
    ) -> Result<RewrittenLog, OpenError> {
        let ScannedLog { mut replay, unsynced_tail, mut segments, terms, newest, .. } = found;
        let (buggify, disk) = (&self.buggify, &self.log_disk);
        planted!(
            buggify,
            TrustRecoveredTail,
            if let Some(newest) = newest {
                segments.retain(|segment| segment.id != newest.segment);
                newest.replay_in_place(&mut replay)?;
                let (active, end) = newest.reopen(disk).await?;
                segments.push(SegmentInfo { id: active.id, seed: active.seed });
                return Ok(RewrittenLog { replay, segments, active, end, next_id: id + 1 });
            }
        );
        let restart_after = covered.filter(|covered| terms.ends_before(*covered));
        let (identity, options) = (&self.identity, &self.options);
        let target = TailRewriteTarget { disk, identity, options, buggify, id };
        let (active, end) =
            rewrite_tail(&target, &unsynced_tail, restart_after, &mut replay).await?;
        if let Some(last) = replay.terms.last() {
            self.buggify.note(|| NodeEvent::Durable { through: last.index });
        }
        segments.push(SegmentInfo { id: active.id, seed: active.seed });
        Ok(RewrittenLog { replay, segments, active, end, next_id: id + 1 })
    }

    async fn sync_directory(&self) -> Result<(), OpenError> {
        let synced = crate::disk::sync_directory(&self.buggify, &self.log_disk).await;
        synced.map_err(|source| OpenError::file(FileAction::Sync, "the directory", source))
    }
}

/// The log after its end was made durable.
struct RewrittenLog {
    replay: LogReplay,
    /// Oldest first; the last one is the active segment.
    segments: Vec<SegmentInfo>,
    active: ActiveSegment,
    end: LogEnd,
    next_id: u64,
}

impl RewrittenLog {
    fn keeps(&self, id: u64) -> bool {
        self.segments.iter().any(|segment| segment.id == id)
    }

    /// The saved commit index, unless it is beyond the end of the log.
    fn committed(&self) -> Option<LogPosition> {
        let last = self.replay.terms.last()?;
        self.replay.committed.filter(|committed| committed.index <= last.index)
    }
}
