//! The state of an old cluster: a point of an archive, a saved snapshot, or a data directory.
//!
//! [`RestoredCluster`] has the state and says what it is. A [`NewClusterPlan`](crate::NewClusterPlan)
//! makes a new cluster of it.

use std::{io, mem::discriminant, path::Path, sync::Arc};

use mainstay_kv::{KeyRange, KeyValue, RangeQuery, Store};
use mainstay_replica::values::load::load_pairs;
use mainstay_storage::LogPosition;
use mainstay_world::{BoxFuture, Scope, with_causes};
use parking_lot::Mutex;

use super::{
    ProgressCallback, RestoreFailure, RestoreProgress, RestoreTarget, RestoredState,
    restore_surveyed,
    saved_file::{self, ReadEtcdDatabase, SavedFileError, SavedFileKind},
    scratch::ValueScratch,
    verification::{ArchiveVerification, verify},
};
use crate::{
    Archive, ArchiveError, EncryptionKeys, OriginalArchive, ProgressReporter, TimeLines,
    UsedNumbers,
};

/// A restored state, from which a new cluster can be made.
#[derive(Debug)]
pub struct RestoredCluster {
    pub(crate) store: Store,
    /// The last entry in it.
    pub(crate) last: LogPosition,
    /// The numbers that its own cluster has used.
    pub(crate) used: UsedNumbers,
    pub(crate) summary: RestoreSummary,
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
    /// The data directory of a stopped node.
    Directory,
}

/// Reads all chains of an archive, and compares every state hash.
///
/// # Errors
/// [`ArchiveError`] if the archive cannot be read.
pub async fn verify_archive(
    archive: &Archive,
    progress: &Arc<dyn ProgressReporter>,
) -> Result<ArchiveVerification, ArchiveError> {
    let on_progress = report_steps(progress);
    let verified = Scope::production().run(verify(archive, &on_progress)).await;
    progress.end();
    verified
}

impl RestoredCluster {
    /// Restores a point of the time line that leads up to `archive`, which is a chain of `lines`.
    ///
    /// # Errors
    /// [`RestoreFailure`]: the cause, and the nearest points that can be restored.
    pub async fn of_archive(
        lines: &TimeLines,
        archive: &Archive,
        target: RestoreTarget,
        scratch: ValueScratch,
        progress: &Arc<dyn ProgressReporter>,
    ) -> Result<Self, RestoreFailure> {
        let on_progress = report_steps(progress);
        let restored = Self::read_archive(lines, archive, target, scratch, &on_progress).await;
        progress.end();
        restored
    }

    /// As [`Self::of_archive`], with the steps of the restore as its progress.
    pub(crate) fn read_archive<'a>(
        lines: &'a TimeLines,
        archive: &'a Archive,
        target: RestoreTarget,
        scratch: ValueScratch,
        on_progress: ProgressCallback<'a>,
    ) -> BoxFuture<'a, Result<Self, RestoreFailure>> {
        Box::pin(async move {
            let first = archive.cluster_id();
            let restored = restore_surveyed(lines, first, target, scratch, on_progress).await?;
            let RestoredState { store, last, epoch, reached, newest, entries, comparisons, .. } =
                restored;
            let is_earlier_cluster = restored.first_chain != first;
            let line_end = lines.containing(first).and_then(|line| line.end().copied());
            let end = line_end.filter(|end| end.sequence > newest.sequence).unwrap_or(newest);
            let kind = RestoreSourceKind::Archive {
                newest_revision: end.state.map_or(0, |state| state.revision),
                newest_wall_ms: end.wall_ms,
                entries,
                comparisons,
            };
            // Clients of this store's other clusters may use the new one, too.
            let mut used = lines.used_numbers(lines.containing(first));
            used.add_point(reached, newest.wall_ms);
            used.add_epoch(epoch);
            used.add_term(newest.position.term);
            let from = archive.location().to_owned();
            let source = StateSource { from, kind, cluster_id: restored.first_chain, epoch };
            let mut restoration = Self::new(store, last, used, source);
            restoration.summary.is_after_archive = restored.is_after_archive && !is_earlier_cluster;
            restoration.summary.unreadable = restored.unreadable.map(|error| with_causes(&error));
            Ok(restoration)
        })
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
        let used = UsedNumbers::of_store(&saved.store, saved.epoch);
        let from = path.display().to_string();
        let kind = RestoreSourceKind::File(saved.kind);
        let source = StateSource { from, kind, cluster_id: saved.cluster_id, epoch: saved.epoch };
        let mut restoration = Self::new(saved.store, saved.last, used, source);
        restoration.summary.omitted = saved.omitted;
        Ok(restoration)
    }

    pub(crate) fn new(
        store: Store,
        last: LogPosition,
        used: UsedNumbers,
        source: StateSource,
    ) -> Self {
        let summary = RestoreSummary {
            from: source.from,
            kind: source.kind,
            cluster_id: source.cluster_id,
            epoch: source.epoch,
            revision: store.revision(),
            sequence: store.sequence(),
            wall_ms: store.wall_ms(),
            keys: store.key_count(),
            leases: store.lease_count(),
            users: store.auth().users().count() as u64,
            has_authentication: store.auth().is_enabled(),
            is_after_archive: false,
            unreadable: None,
            omitted: Vec::new(),
        };
        Self { store, last, used, summary }
    }

    /// What the restored state says of its archive; `None` if it has no stored rules.
    #[must_use]
    pub fn original_archive(&self) -> Option<OriginalArchive> {
        OriginalArchive::of(&self.store)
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

    /// Passes the restored pairs in `range` to `visit`, in order. Only a few cold values are in memory
    /// at a time.
    pub(crate) async fn visit_pairs(
        &self,
        range: KeyRange,
        mut visit: impl FnMut(KeyValue),
    ) -> io::Result<()> {
        const PAIRS_AT_ONCE: usize = 32;
        let found = self.store.stored_range(&RangeQuery::new(range)).map_err(io::Error::other)?;
        let mut rest = found.pairs.into_iter();
        while rest.len() > 0 {
            let next = rest.by_ref().take(PAIRS_AT_ONCE).collect();
            load_pairs(next).await.map_err(io::Error::other)?.into_iter().for_each(&mut visit);
        }
        Ok(())
    }
}

/// Where a restored store comes from.
pub(crate) struct StateSource {
    pub(crate) from: String,
    pub(crate) kind: RestoreSourceKind,
    pub(crate) cluster_id: u64,
    pub(crate) epoch: u64,
}

/// Turns the steps of a restore into progress of one task after the other.
fn report_steps(progress: &Arc<dyn ProgressReporter>) -> impl Fn(RestoreProgress) + Send + Sync {
    // The kind of the present task, if there is one, and how far it is.
    let present = Mutex::new((None, 0));
    move |step| {
        let (task, done) = &mut *present.lock();
        let (RestoreProgress::BaseSnapshot { bytes: reached, of }
        | RestoreProgress::Segments { count: reached, of }) = step;
        if *task != Some(discriminant(&step)) || *done > reached {
            if task.replace(discriminant(&step)).is_some() {
                progress.end();
            }
            match step {
                RestoreProgress::BaseSnapshot { .. } => {
                    progress.begin("reading the base".to_owned(), of)
                }
                RestoreProgress::Segments { .. } => {
                    progress.begin_steps("applying segments".to_owned(), of)
                }
            }
            *done = 0;
        }
        progress.advance(reached - *done);
        *done = reached;
    }
}
