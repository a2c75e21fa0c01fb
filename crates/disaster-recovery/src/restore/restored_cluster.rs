//! Offline restore: makes a new cluster of a point in an archive, or of a saved snapshot.
//!
//! [`RestoredCluster`] has the restored state, and says what it is, so that the operator
//! can decide. [`RestoredCluster::create_cluster`] writes it as a new cluster, as a recovery does.
//! It begins above all [`UsedNumbers`].

use std::{io, path::Path, sync::Arc};

use futures_util::future::join;
use mainstay_consensus::{ClusterSeed, NewCluster};
use mainstay_kv::{KeyRange, KeyValue, RangeQuery, Store};
use mainstay_peer::member_record::MemberRecord;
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
    Archive, ArchiveError, ArchiveFindings, ArchiveSurvey, Destination, EncryptionKeys,
    OriginalArchive, UsedNumbers,
    offline::{
        ProgressReporter,
        new_cluster::{self, NewDirectoryError},
    },
};

/// A restored state, from which a new cluster can be made.
#[derive(Debug)]
pub struct RestoredCluster {
    store: Store,
    last: LogPosition,
    term: u64,
    used: UsedNumbers,
    summary: RestoreSummary,
    original: Option<OriginalArchive>,
    findings: Option<ArchiveFindings>,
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
    /// The epoch of the new cluster.
    pub epoch_new: u64,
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
        let restored = Self::read_archive(archive, target, scratch, &on_progress);
        let restored = Scope::production().run(restored).await;
        progress.end();
        restored
    }

    /// As [`Self::of_archive`], in the caller's scope.
    ///
    /// # Errors
    /// As [`Self::of_archive`].
    pub fn read_archive<'a>(
        archive: &'a Archive,
        target: RestoreTarget,
        scratch: ValueScratch,
        on_progress: ProgressCallback<'a>,
    ) -> BoxFuture<'a, Result<Self, RestoreFailure>> {
        Box::pin(async move {
            let (survey, cluster_id) = (ArchiveSurvey::take(archive).await?, archive.cluster_id());
            let restoring = restore_surveyed(&survey, cluster_id, target, scratch, on_progress);
            let (restored, findings) =
                join(restoring, ArchiveFindings::read(&survey, cluster_id)).await;
            let restored = restored?;
            let RestoredState { store, last, epoch, reached, newest, entries, comparisons, .. } =
                restored;
            let kind = RestoreSourceKind::Archive {
                newest_revision: newest.state.map_or(0, |state| state.revision),
                newest_wall_ms: newest.wall_ms,
                entries,
                comparisons,
            };
            let mut used = UsedNumbers::default();
            used.add_point(reached, newest.wall_ms);
            used.add_epoch(epoch);
            let origin =
                RestoreOrigin { from: archive.location().to_owned(), kind, cluster_id, epoch };
            let mut restoration = Self::new(store, last, newest.position.term, used, origin);
            restoration.summary.is_after_archive = restored.is_after_archive;
            restoration.summary.unreadable = restored.unreadable.map(|error| with_causes(&error));
            restoration.consider(findings?);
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
        let origin = RestoreOrigin { from, kind, cluster_id: saved.cluster_id, epoch: saved.epoch };
        let mut restoration = Self::new(saved.store, saved.last, saved.last.term, used, origin);
        restoration.summary.omitted = saved.omitted;
        Ok(restoration)
    }

    fn new(
        mut store: Store,
        last: LogPosition,
        term: u64,
        used: UsedNumbers,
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
            revision_new: used.next_revision(),
            epoch_new: used.next_epoch(),
            omitted: Vec::new(),
        };
        let original = OriginalArchive::of(&store, origin.cluster_id);
        Self { store, last, term, used, summary, original, findings: None }
    }

    /// Makes the new cluster begin above everything that an archive holds.
    pub fn consider(&mut self, findings: ArchiveFindings) {
        self.used.add(&findings.used);
        self.summary.revision_new = self.used.next_revision();
        self.summary.epoch_new = self.used.next_epoch();
        self.findings = Some(findings);
    }

    /// What the restored state says of its archive; `None` if it has no stored rules.
    #[must_use]
    pub const fn original_archive(&self) -> Option<&OriginalArchive> {
        self.original.as_ref()
    }

    /// What the archive holds, if that was read.
    #[must_use]
    pub const fn findings(&self) -> Option<&ArchiveFindings> {
        self.findings.as_ref()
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

    /// The seed of the new cluster, whose first node is called `name`.
    #[must_use]
    pub fn into_seed(self, name: String) -> ClusterSeed {
        let member = MemberRecord { name, ..MemberRecord::default() };
        self.used.seed(self.store, self.last, self.term, member)
    }

    /// Writes the new cluster. The caller validates `name`, that of its node.
    ///
    /// # Errors
    /// [`NewDirectoryError`].
    pub async fn create_cluster(
        self,
        destination: &Destination,
        name: String,
        progress: &Arc<dyn ProgressReporter>,
    ) -> Result<NewCluster, NewDirectoryError> {
        destination.check()?;
        new_cluster::create(destination, None, self.into_seed(name), progress).await
    }
}

/// The origin of a restored store.
struct RestoreOrigin {
    from: String,
    kind: RestoreSourceKind,
    cluster_id: u64,
    epoch: u64,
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
        let mut done = self.done.lock();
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
