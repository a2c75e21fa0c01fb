//! Offline restore: makes a new cluster of a point in an archive, or of a saved snapshot.
//!
//! [`RestoredCluster`] has the restored state, and says what it is, so that the operator
//! can decide. [`RestoredCluster::create_cluster`] writes it as a new cluster, as a recovery does.
//!
//! The new cluster begins above every revision that clients can have seen. Known are only those of
//! the archive or the snapshot. But the old cluster may have gone on after that, and another cluster
//! may have been restored from the same point before; so the revision also jumps by more than any
//! cluster can have written in the time since.

use std::{
    io,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
};

use mainstay_consensus::{ClusterSeed, MemberRecord, NewCluster, load_pairs};
use mainstay_kv::{EPOCH_JUMP, HighWaterMarks, KeyValue, RangeQuery, Store};
use mainstay_storage::LogPosition;
use mainstay_world::{Scope, wall_clock_ms, with_causes};

use super::{
    RestoreFailure, RestoreProgress, RestoreTarget, RestoredState, restore_within,
    saved_file::{self, ReadEtcdDatabase, SavedFileError, SavedFileKind},
    scratch::ValueScratch,
    verification::{ArchiveVerification, verify},
};
use crate::{
    Archive, ArchiveError, EncryptionKeys,
    archive::{
        lineage::reachable_in,
        point::{UNKNOWN_ELAPSED_MS, elapsed_at_most},
    },
    offline::{
        ProgressReporter,
        new_cluster::{self, NewDirectoryError, check_destination},
    },
};

/// A restored state, from which a new cluster can be made.
#[derive(Debug)]
pub struct RestoredCluster {
    store: Store,
    last: LogPosition,
    term: u64,
    reached: HighWaterMarks,
    summary: RestoreSummary,
}

/// What was restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreSummary {
    /// Where it comes from.
    pub from: String,
    /// What that is.
    pub kind: RestoreSourceKind,
    /// The old cluster; 0 if it is unknown.
    pub cluster_id: u64,
    /// Its epoch; 0 if it is unknown.
    pub epoch: u64,
    /// The revision that was reached.
    pub revision: u64,
    /// The sequence that was reached.
    pub sequence: u64,
    /// The leader's wall clock at the last write, in milliseconds since 1970; 0 if it is unknown.
    pub wall_ms: u64,
    /// Keys in the store.
    pub keys: u64,
    /// Leases in the store.
    pub leases: u64,
    /// Users in the store.
    pub users: u64,
    /// Whether authentication is enabled in it.
    pub has_authentication: bool,
    /// Whether the wanted time lies after the last archived entry.
    pub is_after_archive: bool,
    /// Why the archive may go on beyond its newest known point.
    pub unreadable: Option<String>,
    /// The lowest revision at which the new cluster begins.
    pub revision_new: u64,
    /// The users, roles and permissions of etcd that are left out, as clauses.
    pub omitted: Vec<String>,
}

/// What a state was restored from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreSourceKind {
    /// An archive.
    Archive {
        /// The newest revision in it; 0 if the archive does not know it.
        newest_revision: u64,
        /// The time of the newest write in it, in milliseconds since 1970.
        newest_wall_ms: u64,
        /// Entries that were applied on top of a base.
        entries: u64,
        /// How often the state hash was compared with that of the old cluster.
        comparisons: u64,
    },
    /// A saved file.
    File(SavedFileKind),
}

/// Reads all chains of an archive, and compares every state hash.
///
/// # Errors
/// [`ArchiveError`] if the archive cannot be read.
pub async fn verify_archive(
    archive: &Archive,
    progress: &Arc<dyn ProgressReporter>,
) -> Result<ArchiveVerification, ArchiveError> {
    let adapter = ProgressAdapter::new(progress);
    let on_progress = |step| adapter.step(step);
    let create_cluster = Scope::production().run(verify(archive, &on_progress)).await;
    progress.end();
    create_cluster
}

impl RestoredCluster {
    /// Restores a point of an archive.
    ///
    /// # Errors
    /// [`RestoreFailure`]: the cause, and the nearest points that can be restored.
    pub async fn of_archive(
        archive: &Archive,
        target: RestoreTarget,
        scratch: ValueScratch,
        progress: &Arc<dyn ProgressReporter>,
    ) -> Result<Self, RestoreFailure> {
        let adapter = ProgressAdapter::new(progress);
        let on_progress = |step| adapter.step(step);
        let restored =
            Scope::production().run(restore_within(archive, target, scratch, &on_progress)).await;
        progress.end();
        let restored = restored?;
        let RestoredState { store, last, epoch, reached, newest, entries, comparisons, .. } =
            restored;
        let kind = RestoreSourceKind::Archive {
            newest_revision: newest.state.map_or(0, |state| state.revision),
            newest_wall_ms: newest.wall_ms,
            entries,
            comparisons,
        };
        let from = archive.location().to_owned();
        let origin = RestoreOrigin { from, kind, cluster_id: archive.cluster_id(), epoch };
        let reached = reached_since(reached, newest.wall_ms);
        let mut restoration = Self::new(store, last, newest.position.term, reached, origin);
        restoration.summary.is_after_archive = restored.is_after_archive;
        restoration.summary.unreadable = restored.unreadable.map(|error| with_causes(&error));
        Ok(restoration)
    }

    /// Restores a snapshot that was saved to a file, by this program or by etcd.
    ///
    /// # Errors
    /// [`SavedFileError`].
    pub async fn of_file(
        path: &Path,
        keys: &EncryptionKeys,
        read_etcd_database: ReadEtcdDatabase,
        scratch: ValueScratch,
        progress: &Arc<dyn ProgressReporter>,
    ) -> Result<Self, SavedFileError> {
        let saved = saved_file::read(path, keys, read_etcd_database, scratch, progress).await?;
        let reached = reached_since(saved.store.high_water_marks(), saved.store.wall_ms());
        let from = path.display().to_string();
        let kind = RestoreSourceKind::File(saved.kind);
        let origin = RestoreOrigin { from, kind, cluster_id: saved.cluster_id, epoch: saved.epoch };
        let mut restoration = Self::new(saved.store, saved.last, saved.last.term, reached, origin);
        restoration.summary.omitted = saved.omitted;
        Ok(restoration)
    }

    fn new(
        mut store: Store,
        last: LogPosition,
        term: u64,
        reached: HighWaterMarks,
        origin: RestoreOrigin,
    ) -> Self {
        store.record_origin(origin.cluster_id);
        let summary = RestoreSummary {
            from: origin.from,
            kind: origin.kind,
            cluster_id: origin.cluster_id,
            epoch: origin.epoch,
            revision: store.revision(),
            sequence: store.sequence(),
            wall_ms: store.wall_ms(),
            keys: store.key_count(),
            leases: store.lease_count(),
            users: store.auth().users().count() as u64,
            has_authentication: store.auth().is_enabled(),
            is_after_archive: false,
            unreadable: None,
            revision_new: store.high_water_marks().max(reached).revision + EPOCH_JUMP,
            omitted: Vec::new(),
        };
        Self { store, last, term, reached, summary }
    }

    /// What was restored.
    #[must_use]
    pub const fn summary(&self) -> &RestoreSummary {
        &self.summary
    }

    /// The restored pairs that `query` selects, which must not sort by value.
    ///
    /// # Errors
    /// The query is invalid, or a cold value cannot be read.
    pub async fn pairs(&self, query: &RangeQuery) -> io::Result<Vec<KeyValue>> {
        let found = self.store.stored_range(query).map_err(io::Error::other)?;
        load_pairs(found.pairs).await.map_err(io::Error::other)
    }

    /// Writes the new cluster into the directory `into`, which must not exist or be empty. The
    /// caller validates `name`, that of its node.
    ///
    /// # Errors
    /// [`NewDirectoryError`]. Nothing is at `into` then that was not there before.
    pub async fn create_cluster(
        self,
        into: &Path,
        name: String,
        progress: &Arc<dyn ProgressReporter>,
    ) -> Result<NewCluster, NewDirectoryError> {
        check_destination(into)?;

        let member = MemberRecord { name, ..MemberRecord::default() };
        let Self { store, last, term, reached, summary } = self;
        let seed = ClusterSeed { store, last, term, reached, epoch: summary.epoch, member };
        new_cluster::create(into, seed, progress).await
    }
}

/// The origin of a restored store.
struct RestoreOrigin {
    from: String,
    kind: RestoreSourceKind,
    cluster_id: u64,
    epoch: u64,
}

/// The highest numbers that any cluster that continued from this state can have used.
pub(crate) fn reached_since(reached: HighWaterMarks, wall_ms: u64) -> HighWaterMarks {
    let age_ms = match wall_ms {
        0 => UNKNOWN_ELAPSED_MS,
        wall_ms => elapsed_at_most(wall_ms, wall_clock_ms()),
    };
    reachable_in(reached, age_ms)
}

/// Turns the steps of a restore into progress of one task after the other.
struct ProgressAdapter<'a> {
    progress: &'a Arc<dyn ProgressReporter>,
    /// The present task and how far it is: 0 none, 1 the base, 2 the entries.
    done: Mutex<(u8, u64)>,
}

impl<'a> ProgressAdapter<'a> {
    fn new(progress: &'a Arc<dyn ProgressReporter>) -> Self {
        Self { progress, done: Mutex::new((0, 0)) }
    }

    fn step(&self, step: RestoreProgress) {
        let mut done = self.done.lock().unwrap_or_else(PoisonError::into_inner);
        let (task, reached, of) = match step {
            RestoreProgress::BaseSnapshot { bytes, of } => (1, bytes, of),
            RestoreProgress::Segments { count, of } => (2, count, of),
        };
        if done.0 != task || done.1 > reached {
            if done.0 != 0 {
                self.progress.end();
            }
            match task {
                1 => self.progress.begin("reading the base".to_owned(), of),
                _ => self.progress.begin_steps("applying segments".to_owned(), of),
            }
            *done = (task, 0);
        }
        self.progress.advance(reached - done.1);
        done.1 = reached;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_older_a_state_is_the_further_the_revision_jumps() {
        let reached = HighWaterMarks { sequence: 10, revision: 5 };
        let hour_ago = wall_clock_ms() - 3_600_000;
        let since = reached_since(reached, hour_ago);
        assert!(since.revision >= 5 + 3_600_000 * 1_000);
        assert!(reached_since(reached, 0).revision > since.revision);
        // With a write in the future, any time may have passed.
        assert_eq!(reached_since(reached, u64::MAX), reached_since(reached, 0));
    }
}
