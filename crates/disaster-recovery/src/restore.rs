//! Restores the state of a cluster at any point of its archive.
//!
//! The newest base before the target is read, and the entries after it are applied with the
//! ordinary [`Store::apply`]. At every segment that has a state hash, the store must have the same
//! one, so a restored state is the state that the cluster had. If a base is damaged, the one before
//! it is used, which only takes longer.
//!
//! ```text
//! source            which archive or saved file a URL or path denotes
//! target            where to stop: never after the requested point
//! time_search       finds a time among the entries
//! clock_skew        decides which of their wall times can be trusted
//! base_selection    which base to start from
//! replay            applies the entries after the base, and compares the state hashes
//! read_ahead        fetches and decodes the next segments meanwhile
//! failure           why a point cannot be restored, and which ones can
//! scratch           keeps large values in temporary files
//! saved_file        reads a saved snapshot in place of an archive
//! restored_cluster  writes the restored state as a new cluster
//! verification      whether everything in an archive can be restored
//! ```
//!
//! The result is a store, with the highest numbers that the archive has seen. How it is
//! used (a new cluster, a comparison, nothing) is the caller's concern.

mod base_selection;
mod clock_skew;
mod failure;
mod read_ahead;
mod replay;
pub(crate) mod restored_cluster;
pub(crate) mod saved_file;
pub(crate) mod scratch;
pub(crate) mod source;
mod target;
mod time_search;
pub(crate) mod verification;

use mainstay_consensus::Versions;
use mainstay_kv::{HighWaterMarks, Store, StoreRestorer};
use mainstay_storage::LogPosition;
use mainstay_world::BoxFuture;

use crate::archive::{Archive, ArchiveError, base::BaseSnapshot, point::RestorePoint};

pub use failure::{NearestRestorePoints, RestoreFailure, RestoreFailureCause};
pub use target::RestoreTarget;

use self::{base_selection::BaseSnapshotCandidates, scratch::ValueScratch};
pub(crate) use replay::SegmentReplay;

/// How far a restore has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreProgress {
    /// This much of the base was read.
    BaseSnapshot {
        /// Bytes read.
        bytes: u64,
        /// All its bytes.
        of: u64,
    },
    /// The entries of this many segments were applied.
    Segments {
        /// Segments applied.
        count: u64,
        /// The segments up to the end of the archive; the target may come earlier.
        of: u64,
    },
}

/// A callback for the progress of a restore.
pub type ProgressCallback<'a> = &'a (dyn Fn(RestoreProgress) + Send + Sync);

/// A restored state.
#[derive(Debug)]
pub struct RestoredState {
    /// The store.
    pub store: Store,
    /// The last entry in it.
    pub last: LogPosition,
    /// The epoch of the cluster that wrote it.
    pub epoch: u64,
    /// The highest sequence and revision of the whole archive.
    pub reached: HighWaterMarks,
    /// The newest point of the archive.
    pub newest: RestorePoint,
    /// The base that it started from.
    pub base: RestorePoint,
    /// How many entries were applied after the base.
    pub entries: u64,
    /// How often the state hash was compared with a recorded one.
    pub comparisons: u64,
}

/// Restores the state at `target`, from `archive` or a chain that continues it, in memory.
///
/// # Errors
/// [`RestoreFailure`]: the cause, and the nearest points that can be restored.
pub fn restore<'a>(
    archive: &'a Archive,
    target: RestoreTarget,
    on_progress: ProgressCallback<'a>,
) -> BoxFuture<'a, Result<RestoredState, RestoreFailure>> {
    restore_within(archive, target, ValueScratch::none(), on_progress)
}

/// As [`restore`], but the values that exceed the cache of `scratch` are cold.
///
/// # Errors
/// As [`restore`].
pub fn restore_within<'a>(
    archive: &'a Archive,
    target: RestoreTarget,
    mut scratch: ValueScratch,
    on_progress: ProgressCallback<'a>,
) -> BoxFuture<'a, Result<RestoredState, RestoreFailure>> {
    Box::pin(async move {
        let target = time_search::locate(archive, target).await?;
        let (archive, last) = &archive.follow_ends(|end| target.lies_after(end)).await?;
        let mut bases = BaseSnapshotCandidates::before(archive, target).await?;
        let mut base_failure = None;
        while let Some(base) = bases.next().await {
            let attempt = match base {
                Ok(base) => from_base(archive, &base, target, &mut scratch, on_progress).await,
                Err(failure) => Err(FailedRestoreAttempt { failure, last: None }),
            };
            match attempt {
                // What was written after the change of roles cannot be restored.
                Ok(restored) if last.cluster_id() != archive.cluster_id() => {
                    let failure = RestoreFailureCause::NoBaseAfterEnd { wanted: target };
                    return Err(bases.explain(failure, Some(restored.newest)).await);
                }
                Ok(restored) => return time_search::above_later_chains(archive, restored).await,
                Err(FailedRestoreAttempt { failure, last: None })
                    if !is_store_failure(&failure) =>
                {
                    tracing::warn!(%failure, "a base cannot be used; trying the one before it");
                    base_failure.get_or_insert(failure);
                }
                // A restore from an earlier base would fail in the same way.
                Err(FailedRestoreAttempt { failure, last }) => {
                    return Err(bases.explain(failure, last).await);
                }
            }
        }
        let failure = base_failure.unwrap_or(RestoreFailureCause::NothingBefore { wanted: target });
        Err(bases.explain(failure, None).await)
    })
}

/// A restore that did not reach the target.
struct FailedRestoreAttempt {
    failure: RestoreFailureCause,
    /// The last point that it reached; `None` if the base could not be used.
    last: Option<RestorePoint>,
}

/// Whether the object store or the local disk failed, as opposed to an object being damaged or missing.
const fn is_store_failure(failure: &RestoreFailureCause) -> bool {
    matches!(
        failure,
        RestoreFailureCause::Base(ArchiveError::Store { .. }) | RestoreFailureCause::Values(_)
    )
}

async fn from_base(
    archive: &Archive,
    base: &BaseSnapshot,
    target: RestoreTarget,
    scratch: &mut ValueScratch,
    on_progress: ProgressCallback<'_>,
) -> Result<RestoredState, FailedRestoreAttempt> {
    let store = read_base(archive, base, scratch, on_progress).await;
    let store = store.map_err(|failure| FailedRestoreAttempt { failure, last: None })?;
    let mut replay = SegmentReplay::begin(store, base, target, scratch);
    match replay.run(archive, base.next_segment, on_progress).await {
        Ok(newest) => Ok(replay.finish(base.at, newest)),
        Err(failure) => Err(FailedRestoreAttempt { failure, last: Some(replay.point()) }),
    }
}

pub(crate) async fn read_base(
    archive: &Archive,
    base: &BaseSnapshot,
    scratch: &mut ValueScratch,
    on_progress: ProgressCallback<'_>,
) -> Result<Store, RestoreFailureCause> {
    let of = base.bytes();
    let mut bytes = 0;
    let mut reader = archive.read_base(base);
    let mut restore = StoreRestorer::new();
    let unusable = |source| RestoreFailureCause::BaseContent { base: base.name, source };
    while let Some(chunk) = reader.next_chunk().await.map_err(RestoreFailureCause::Base)? {
        restore.push(&chunk).map_err(unusable)?;
        scratch.trim(&mut restore).await.map_err(RestoreFailureCause::Values)?;
        bytes += chunk.len() as u64;
        on_progress(RestoreProgress::BaseSnapshot { bytes: bytes.min(of), of });
    }
    let mut store = restore.finish().map_err(unusable)?;
    store.set_wall_ms(base.at.wall_ms);
    Versions::default().check_store(&store).map_err(RestoreFailureCause::Rules)?;
    let is_same = base.at.state.is_some_and(|state| state.hash == store.hash());
    if is_same { Ok(store) } else { Err(RestoreFailureCause::OtherBase { base: base.name }) }
}
