//! The write-ahead log, and the state that the handles, the writer and the preallocator share.
//!
//! - on disk: a `segment` is a file of `frame`s, and a frame is a batch of `record`s
//! - in memory: `term_index`, `frame_index` and `entry_cache`
//! - tasks: the `writer` drains the `write_queue`, the `preallocator` prepares segments and
//!   holds the `reserve`
//! - reading: `reader` while the node runs, `recovery` at start, with `known_terms` after damage
//!
//! One mutex protects plain values; it is held briefly and never across an await. There are two
//! views of the log: the one that readers see, which changes at once (`log`, `cache`), and the one
//! on disk, which follows (`frames`, `synced`).

pub(crate) mod entry_cache;
pub(crate) mod frame;
pub(crate) mod frame_index;
pub(crate) mod known_terms;
pub(crate) mod preallocator;
pub(crate) mod reader;
pub(crate) mod record;
pub(crate) mod recovery;
pub(crate) mod reserve;
pub(crate) mod segment;
pub(crate) mod sync_stats;
pub(crate) mod term_index;
pub(crate) mod write_queue;
pub(crate) mod writer;

use std::{collections::VecDeque, sync::Arc};

use mainstay_world::{Buggify, Disk, Instant};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};

use self::{
    entry_cache::EntryCache,
    frame_index::FrameIndex,
    segment::{SegmentInfo, SpareSegment},
    sync_stats::SyncRecorder,
    term_index::TermIndex,
    write_queue::WriteQueue,
};
use crate::{
    entry::LogPosition,
    error::failure::{FreeSpaceState, StorageFailure},
    identity::Identity,
    options::StorageOptions,
    snapshot::SnapshotStore,
    values::ValueFiles,
    vote::Vote,
};

/// What the handles of a [`crate::Storage`], the writer and the preallocator share.
pub(crate) struct WalShared {
    pub(crate) state: Mutex<WalState>,
    /// The I/O queue for log and vote. It is used for writes only, so that nothing delays them.
    pub(crate) log_disk: Arc<dyn Disk>,
    /// The I/O queue for everything else: snapshots, reads of old segments, creating and removing
    /// segments.
    pub(crate) background_disk: Arc<dyn Disk>,
    pub(crate) snapshots: Arc<SnapshotStore>,
    pub(crate) value_files: ValueFiles,
    pub(crate) identity: Identity,
    pub(crate) options: StorageOptions,
    pub(crate) buggify: Buggify,
    /// Wakes the writer.
    pub(crate) wake_writer: Notify,
    /// Wakes the preallocator.
    pub(crate) wake_preallocator: Arc<Notify>,
    pub(crate) failure: watch::Sender<Option<StorageFailure>>,
    pub(crate) space: watch::Sender<FreeSpaceState>,
    /// Whether the writer has ended.
    pub(crate) ended: watch::Sender<bool>,
}

/// The mutable part of [`WalShared`].
pub(crate) struct WalState {
    pub(crate) queue: WriteQueue,
    pub(crate) phase: WriterPhase,
    /// The log as readers see it: without gaps, and its purge point only grows.
    pub(crate) log: TermIndex,
    pub(crate) cache: EntryCache,
    /// The log as it is on disk.
    pub(crate) frames: FrameIndex,
    /// The last durable entry. It advances only after a sync, and goes back only with a truncation.
    pub(crate) synced: Option<LogPosition>,
    /// The sequence of the last synced frame; it only grows.
    pub(crate) synced_frame: u64,
    /// The commit index as the layers above reported it.
    pub(crate) committed: Option<LogPosition>,
    /// The durable vote; its term only grows.
    pub(crate) vote: Option<Vote>,
    /// The name of the file with the vote.
    pub(crate) vote_file_name: String,
    /// The segments on disk, oldest first; the last one is the active segment.
    pub(crate) segments: VecDeque<SegmentInfo>,
    pub(crate) spare: Option<SpareSegment>,
    /// Whether the last write to the log failed for lack of space, even though the file was
    /// preallocated.
    pub(crate) is_disk_full: bool,
    /// The size of the next spare segment if the disk has room, in bytes.
    pub(crate) spare_bytes: u64,
    /// The size that the waiting writer needs for its frame; 0 if it does not wait.
    pub(crate) spare_bytes_min: u64,
    /// The used bytes of the active segment; `u64::MAX` while the writer waits for the spare one.
    pub(crate) active_bytes: u64,

    /// When the pending write or sync of the writer began.
    pub(crate) io_started: Option<Instant>,
    pub(crate) syncs: SyncRecorder,
}

/// The life cycle of the writer.
#[derive(Debug, Clone)]
pub(crate) enum WriterPhase {
    Running,
    /// Queued items are still written; new ones are refused.
    Closing,
    /// Nothing is written any more, for this reason.
    Ended(StorageFailure),
}

impl WalShared {
    pub(crate) fn state(&self) -> MutexGuard<'_, WalState> {
        // A panic while the lock is held leaves these plain values usable.
        self.state.lock()
    }

    /// Publishes a failure, if it is the first, and stops the writer and the preallocator.
    pub(crate) fn fail(&self, failure: StorageFailure) {
        self.failure.send_if_modified(|published| {
            let is_first = published.is_none();
            if is_first {
                tracing::error!(error = &failure as &dyn std::error::Error, "storage failed");
                *published = Some(failure);
            }
            is_first
        });
        self.wake_writer.notify_one();
        self.wake_preallocator.notify_one();
    }

    /// The published failure, if there is one.
    pub(crate) fn failed(&self) -> Option<StorageFailure> {
        self.failure.borrow().clone()
    }

    /// Makes the writer write the queued items and end.
    pub(crate) fn close(&self) {
        self.value_files.close();
        let mut state = self.state();
        if matches!(state.phase, WriterPhase::Running) {
            state.phase = WriterPhase::Closing;
        }
        drop(state);
        self.wake_writer.notify_one();
        self.wake_preallocator.notify_one();
    }

    /// Syncs the directory.
    pub(crate) async fn sync_directory(&self, disk: &Arc<dyn Disk>) -> std::io::Result<()> {
        crate::disk::sync_directory(&self.buggify, disk).await
    }
}

impl WalState {
    pub(crate) const fn is_running(&self) -> bool {
        matches!(self.phase, WriterPhase::Running)
    }

    /// Sets the durable end of the log, unless the log was truncated before it meanwhile.
    pub(crate) fn set_synced(&mut self, position: Option<LogPosition>) {
        match position {
            // The position was truncated meanwhile, and the truncation is not yet on disk.
            Some(position) if !self.log.holds(position) => {}
            position => self.synced = position,
        }
    }
}
