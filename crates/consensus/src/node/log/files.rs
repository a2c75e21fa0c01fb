//! The files of the log: its applied entries, snapshots, and the space that they take.

use std::{ops::Range, time::Duration};

use bytes::Bytes;
use mainstay_peer::entry::is_envelope;
use mainstay_replica::{
    value_cache::rewrite_garbage,
    values::snapshots::{MemorySnapshot, own_snapshot_bytes},
};
use mainstay_storage::{LogEntry, LogPosition, ReadError, Storage};
use mainstay_world::{self as world, BoxFuture, planted};
use tokio::sync::watch;

use crate::{error::RequestRejection, node::log::Log};

/// How often a request to free value files copies and takes a snapshot; each round makes room for
/// the next.
const RECLAIM_ROUNDS_MAX: usize = 8;

/// The time limit for querying the disk's free space.
const FREE_BYTES_DEADLINE: Duration = Duration::from_secs(1);

/// Why applied entries cannot be returned.
#[derive(Debug, thiserror::Error)]
pub enum AppliedLogError {
    /// The log begins later: the entries were purged, or a snapshot replaced them.
    #[error("the log begins after {purged}")]
    Purged {
        /// The last entry that is gone.
        purged: LogPosition,
    },
    /// The log cannot be read.
    #[error("the log cannot be read")]
    Read(#[source] ReadError),
    /// The node is in no cluster yet.
    #[error("this node is not in a cluster yet")]
    NotReady,
}

impl Log {
    /// The applied entries in `range`, up to about `bytes_max`, but at least one if the first is
    /// applied. Each payload is an encoded command with its time stamp and origin; it is empty for
    /// Raft's own entries, such as membership changes.
    ///
    /// Entries that are not applied yet are left out, because an uncommitted entry can still
    /// disappear and must not get into an archive.
    ///
    /// # Errors
    /// [`AppliedLogError`].
    pub fn applied_entries(
        &self,
        range: Range<u64>,
        bytes_max: usize,
    ) -> BoxFuture<'_, Result<Vec<LogEntry>, AppliedLogError>> {
        Box::pin(async move {
            let running = self.core.running().ok_or(AppliedLogError::NotReady)?;
            let applied = *running.store.applied_index().borrow();
            let mut end = range.end.min(applied + 1);
            planted!(self.core.world.buggify, ArchiveUncommitted, end = u64::MAX);
            if range.start >= end {
                return Ok(Vec::new());
            }
            match running.storage.try_read(range.start..end, bytes_max).await {
                Ok(entries) => Ok(entries.into_iter().map(without_membership).collect()),
                Err(ReadError::Purged { purged, .. }) => Err(AppliedLogError::Purged { purged }),
                Err(error) => {
                    running.store.damage().report_read(&error);
                    Err(AppliedLogError::Read(error))
                }
            }
        })
    }

    /// This node's log, snapshot and value files; `None` until it is in a cluster.
    #[must_use]
    pub fn storage(&self) -> Option<Storage> {
        self.core.running().map(|running| running.storage.clone())
    }

    /// Holds the reason once the storage has failed permanently.
    #[must_use]
    pub fn storage_failure(&self) -> watch::Receiver<Option<String>> {
        self.core.signals.storage_failure.subscribe()
    }

    /// The free space of the data directory's file system in bytes; `None` if the disk does not
    /// report it.
    pub fn free_bytes(&self) -> BoxFuture<'_, Option<u64>> {
        Box::pin(async move {
            let query = self.core.world.snapshot_disk.free_bytes();
            world::timeout(FREE_BYTES_DEADLINE, query).await.ok()?.ok()
        })
    }

    /// The bytes that this node's files hold, and the free bytes that they need for the present
    /// state; see [`Storage::space_held_and_needed`]. `None` without a cluster.
    #[must_use]
    pub fn space_held_and_needed(&self) -> Option<(u64, u64)> {
        Some(self.storage()?.space_held_and_needed(self.replica.read(own_snapshot_bytes)))
    }

    /// Takes a snapshot of everything applied, and returns the index of its last entry.
    ///
    /// # Errors
    /// The error of the disk. Nothing is lost: the log is kept until a snapshot succeeds.
    pub fn take_snapshot(&self) -> BoxFuture<'_, std::io::Result<u64>> {
        Box::pin(async move {
            let running = self
                .core
                .running()
                .ok_or_else(|| std::io::Error::other(RequestRejection::NotReady))?;
            running.retention.take_snapshot().await
        })
    }

    /// A snapshot of the in-memory store of a node whose storage has failed, with the position of
    /// the last applied entry. `None` if the storage works. Nothing is applied after such a
    /// failure, so the position stays correct.
    #[must_use]
    pub fn snapshot_of_failed_node(
        &self,
    ) -> Option<std::io::Result<(LogPosition, MemorySnapshot)>> {
        let store = &self.core.store;
        self.core.is_storage_failed().then(|| {
            let last =
                LogPosition { index: *store.applied_index().borrow(), term: store.applied_term() };
            Ok((last, MemorySnapshot::begin(store.clone())?))
        })
    }

    /// Frees the space of obsolete values in this node's value files, which hold stored values on
    /// disk. Each round copies the live values out of files with garbage, as far as the disk has
    /// room. It then takes a snapshot, after which those files can be deleted. That makes room for
    /// the next round.
    ///
    /// # Errors
    /// The error of the disk, or a value cannot be read. Nothing is lost.
    pub fn reclaim_value_files(&self) -> BoxFuture<'_, std::io::Result<()>> {
        Box::pin(async move {
            let Some(running) = self.core.running() else { return Ok(()) };
            for _round in 0..RECLAIM_ROUNDS_MAX {
                let has_copied = rewrite_garbage(&running.store, &running.storage).await?;
                // No file is unused, so a snapshot would free nothing.
                if running.storage.unused_value_bytes() == 0 {
                    break;
                }
                running.retention.take_snapshot().await?;
                // Nothing was left to copy, or there was no room for it.
                if !has_copied {
                    break;
                }
            }
            Ok(())
        })
    }

    /// The bytes of this node's value files that no value of its store needs.
    #[must_use]
    pub fn value_garbage_bytes(&self) -> u64 {
        let Some(storage) = self.storage() else { return 0 };
        let files = storage.value_files();
        files.stats().bytes.saturating_sub(files.live_bytes())
    }
}

/// Strips a membership entry's payload: members are meaningless outside their cluster, and their
/// addresses must not leak.
fn without_membership(entry: LogEntry) -> LogEntry {
    if is_envelope(&entry) { entry } else { LogEntry { payload: Bytes::new(), ..entry } }
}
