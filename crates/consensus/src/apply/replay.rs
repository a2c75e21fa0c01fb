//! Restores the store at a start: the newest snapshot, then the log up to the saved commit index.
//!
//! openraft would do the same, but reads 64 entries at a time. A frame of the log holds up to
//! thousands of them and is read and checked as a whole, so most of a start would be spent on
//! reading the same frames again. Here each frame is read once, before openraft asks for the
//! applied state. Entries that cannot be read here are left to openraft, which reports the error.

use std::io;

use futures_util::stream;
use mainstay_kv::RestoreError;
use mainstay_replica::values::load::ValueError;
use mainstay_storage::{LogEntry, SnapshotReadError};
use openraft::storage::RaftStateMachine;
use tracing::info;

use crate::{
    apply::{StateMachine, snapshot::stored_snapshot},
    error::StartError,
    raft::entry::entry_of,
};

/// Bytes of entries that are read at a time.
const READ_BYTES_MAX: usize = 4 * 1024 * 1024;

impl StateMachine {
    /// Applies the stored snapshot and log, up to the saved commit index.
    ///
    /// # Errors
    /// A committed entry cannot be applied, or the snapshot cannot be loaded.
    pub(crate) async fn replay(&mut self) -> Result<(), StartError> {
        let replayed = self.apply_stored().await;
        self.is_replayed = true;
        replayed.map_err(|source| self.start_error(source))
    }

    /// Loads the newest snapshot, then applies the log after it up to the saved commit index. It
    /// stops without an error at entries that cannot be read; openraft reports those later.
    async fn apply_stored(&mut self) -> io::Result<()> {
        self.load_snapshot().await?;
        let Some(committed) = self.storage.committed() else { return Ok(()) };
        let first = self.last_applied.as_ref().map_or(0, |last| last.index + 1);
        let mut next = first;
        while next <= committed.index {
            let entries = self.storage.read(next..committed.index + 1, READ_BYTES_MAX).await;
            let Some(entries) = entries.ok().filter(|read| starts_at(read, next)) else { break };
            next += entries.len() as u64;
            let entries = entries.into_iter().map(|stored| Ok((entry_of(stored)?, None)));
            self.apply(stream::iter(entries)).await?;
        }
        if next > first {
            info!(
                entries = next - first,
                "the log was applied up to what is known to be committed"
            );
        }
        Ok(())
    }

    /// Classifies an error of the replay. The snapshot counts as damaged if it cannot be read, or
    /// if a value file that it refers to cannot.
    fn start_error(&self, source: io::Error) -> StartError {
        let value_error = source.get_ref().and_then(|cause| cause.downcast_ref::<ValueError>());
        let value_file = value_error.map(|error| error.place.file.clone());
        match self.storage.snapshot() {
            Some(info) if value_file.is_some() || is_snapshot_damage(&source) => {
                StartError::Snapshot { file: info.file_name, value_file, source }
            }
            Some(_) | None => StartError::Consensus(Box::new(source)),
        }
    }

    /// Installs this node's newest snapshot file, if it has one.
    async fn load_snapshot(&mut self) -> io::Result<()> {
        let reader = self.storage.snapshot_reader().await.map_err(io::Error::other)?;
        let Some(stored) = reader.map(stored_snapshot).transpose()? else { return Ok(()) };
        self.install_snapshot(&stored.meta, stored.snapshot).await
    }
}

/// Whether `error` says that the snapshot cannot be read or is malformed. A snapshot in a newer
/// format is not damaged.
fn is_snapshot_damage(error: &io::Error) -> bool {
    let Some(cause) = error.get_ref() else { return false };
    let is_malformed =
        |restore: &RestoreError| !matches!(restore, RestoreError::NewerFormat { .. });
    cause.is::<SnapshotReadError>() || cause.downcast_ref().is_some_and(is_malformed)
}

fn starts_at(entries: &[LogEntry], index: u64) -> bool {
    entries.first().is_some_and(|first| first.index == index)
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    };

    use mainstay_kv::{ClockStamp, ENVELOPE_FORMAT, Envelope, Proposal, Store, command::Command};
    use mainstay_storage::{Identity, LogPosition, Storage, StorageOptions};
    use mainstay_world::{
        Buggify, Disk, DiskCall, DiskInterposer, DiskIntervention, InterposedDisk, RealDisk, Scope,
    };
    use tokio::sync::{oneshot, watch};

    use super::*;
    use mainstay_replica::{shared_store::SharedStore, versions::Versions};

    const ENTRIES: u64 = 20_000;
    /// Entries of one batch, which is one frame of the log.
    const BATCH: usize = 5_000;

    /// Counts reads.
    #[derive(Clone, Default)]
    struct ReadCounter(Arc<AtomicUsize>);

    impl DiskInterposer for ReadCounter {
        fn intervene(&self, call: DiskCall) -> DiskIntervention {
            self.0.fetch_add(usize::from(call == DiskCall::Read), Ordering::Relaxed);
            DiskIntervention::Pass
        }
    }

    async fn open(disk: &Arc<dyn Disk>) -> Storage {
        let identity = Identity { cluster_id: 1, node_id: 1, epoch: 1 };
        // No entries are cached, as with a log that is larger than the cache.
        let options = StorageOptions { cache_bytes: 0, copy_bytes_max: 0, ..Default::default() };
        let (log, side) = (Arc::clone(disk), Arc::clone(disk));
        let opened = Storage::open(log, side, identity, options, Buggify::none());
        Scope::production().run(opened).await.expect("it opens").0
    }

    fn tick(index: u64) -> LogEntry {
        let envelope = Envelope {
            format: ENVELOPE_FORMAT,
            epoch: 1,
            stamp: ClockStamp { term: 1, time_ms: 1 },
            wall_ms: 1,
            proposal: Proposal::unattributed(Command::Tick),
        };
        let payload = envelope.to_bytes().expect("encodes");
        LogEntry { index, term: 1, payload }
    }

    #[tokio::test]
    async fn a_start_reads_each_frame_of_the_log_once_to_apply_it() {
        let directory = tempfile::tempdir().expect("a directory");
        let reads = ReadCounter::default();
        let disk: Arc<dyn Disk> =
            Arc::new(RealDisk::start(directory.path(), "log").expect("a thread"));
        let disk: Arc<dyn Disk> = Arc::new(InterposedDisk::new(disk, reads.clone()));
        let storage = open(&disk).await;
        for first in (0..ENTRIES).step_by(BATCH) {
            let end = first + BATCH as u64;
            storage.save_committed(LogPosition { term: 1, index: end - 1 });
            let (sender, synced) = oneshot::channel();
            let on_synced =
                |outcome: Result<(), _>| sender.send(outcome.is_ok()).expect("it is awaited");
            storage.append((first..end).map(tick).collect(), Box::new(on_synced));
            assert!(synced.await.expect("it is told"), "the batch is on disk");
        }
        storage.close().await;
        let storage = open(&disk).await;
        let committed = storage.committed().expect("it was noted").index;
        let reads_before = reads.0.load(Ordering::Relaxed);
        let (store, failure) = (
            SharedStore::new(mainstay_replica::write_gate::WriteGate::default()),
            watch::Sender::new(None),
        );
        let versions = Versions::default();
        let mut machine =
            StateMachine::new(1, store.clone(), storage, Buggify::none(), versions, failure);
        machine.replay().await.expect("it can be applied");
        let (applied, _members) = machine.applied_state().await.expect("it is known");
        assert_eq!(applied.map(|last| last.index), Some(committed));
        assert_eq!(store.read(Store::sequence), committed + 1);
        let frames = ENTRIES / BATCH as u64;
        let reads = (reads.0.load(Ordering::Relaxed) - reads_before) as u64;
        assert!(reads <= frames, "{reads} reads of {frames} frames");
    }
}
