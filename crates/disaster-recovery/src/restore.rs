//! Restores the state of a cluster at any point of its archive.
//!
//! The newest base before the target is read, and the entries after it are applied with the
//! ordinary [`Store::apply`]. At every segment that has a state hash, the store must have the same
//! one, so a restored state is the state that the cluster had. If a base is damaged, the one before
//! it is used, which only takes longer; before the first base of a chain, the chain before it.
//!
//! ```text
//! source            which archive or saved file a URL or path denotes
//! time_line         which cluster continues which, and which of them has the target
//! history           the chains of that one, and which of them has the target
//! findings          how far the time lines at a URL go, and which rules they have
//! target            where to stop: never after the requested point
//! time_search       finds a time among the entries
//! clock_skew        decides which of their wall times can be trusted
//! base_selection    which base to start from
//! replay            applies the entries after the base, and compares the state hashes
//! read_ahead        fetches and decodes the next segments meanwhile
//! failure           why a point cannot be restored, and which ones can
//! scratch           keeps large values in temporary files
//! saved_file        reads a saved snapshot in place of an archive
//! restored_cluster  the restored state, and what it is
//! verification      whether everything in an archive can be restored
//! used_numbers      the revisions and epochs that a new cluster must stay above
//! contents          the bases and lost writes of a time line, as lists for people
//! founding          keeps empty nodes from founding a cluster beside their predecessor's archive
//! ```
//!
//! The result is a store, with the highest numbers that the archive has seen. How it is
//! used (a new cluster, a comparison, nothing) is the caller's concern.

mod base_selection;
mod clock_skew;
pub(crate) mod contents;
pub(crate) mod failure;
pub(crate) mod findings;
pub(crate) mod founding;
pub(crate) mod history;
mod read_ahead;
mod replay;
pub(crate) mod restored_cluster;
pub(crate) mod saved_file;
pub(crate) mod scratch;
pub(crate) mod source;
pub(crate) mod target;
pub(crate) mod time_line;
mod time_search;
pub(crate) mod used_numbers;
pub(crate) mod verification;

use mainstay_kv::{Chain, EPOCH_JUMP, HighWaterMarks, Store, StoreRestorer};
use mainstay_replica::versions::Versions;
use mainstay_site_roles::chain_after;
use mainstay_storage::LogPosition;
use mainstay_world::BoxFuture;

use self::{
    base_selection::BaseSnapshotCandidates, history::History, replay::SegmentReplay,
    scratch::ValueScratch, time_line::TimeLines,
};
use crate::archive::{
    Archive, ArchiveError,
    base::BaseSnapshot,
    lineage::ChainEnding,
    point::{RestorePoint, StoreFingerprint},
    segment::{ChainEnd, ChainEndKind},
};

pub use failure::{NearestRestorePoints, RestoreFailure, RestoreFailureCause};
pub use target::RestoreTarget;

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

/// Receives the progress of long offline operations.
pub trait ProgressReporter: Send + Sync {
    /// An operation on approximately this many bytes starts.
    fn begin(&self, what: String, bytes: u64);
    /// An operation of this many steps starts.
    fn begin_steps(&self, what: String, steps: u64);
    /// This many more bytes or steps are processed.
    fn advance(&self, bytes: u64);
    /// The operation has ended.
    fn end(&self);
}

/// A restored state.
#[derive(Debug)]
pub struct RestoredState {
    /// The store.
    pub store: Store,
    /// The last entry in it.
    pub last: LogPosition,
    /// The first chain of the history that has it.
    pub first_chain: u64,
    /// The epoch of the cluster that wrote it.
    pub epoch: u64,
    /// The highest sequence and revision of its whole history.
    pub reached: HighWaterMarks,
    /// The newest point of the archive.
    pub newest: RestorePoint,
    /// The base that it started from.
    pub base: RestorePoint,
    /// How many entries were applied after the base.
    pub entries: u64,
    /// How often the state hash was compared with a recorded one.
    pub comparisons: u64,
    /// Whether the target is a time after the last archived entry: only the cluster knows whether
    /// it had later ones by then.
    pub is_after_archive: bool,
    /// Why the archive may go on beyond `newest` and `reached`.
    pub unreadable: Option<ArchiveError>,
}

/// Restores the state at `target` in memory: from `archive`, a later chain of its history, or an earlier
/// cluster of its time line.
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
    scratch: ValueScratch,
    on_progress: ProgressCallback<'a>,
) -> BoxFuture<'a, Result<RestoredState, RestoreFailure>> {
    Box::pin(async move {
        let lines = TimeLines::read(archive).await?;
        restore_surveyed(&lines, archive.cluster_id(), target, scratch, on_progress).await
    })
}

/// As [`restore_within`], from the chain `first` of a store that was surveyed already.
fn restore_surveyed<'a>(
    lines: &'a TimeLines,
    first: u64,
    target: RestoreTarget,
    mut scratch: ValueScratch,
    on_progress: ProgressCallback<'a>,
) -> BoxFuture<'a, Result<RestoredState, RestoreFailure>> {
    Box::pin(async move {
        let first = lines.first_chain_for(first, target).await?;
        let history = &*lines.history_from(first).await?;
        let target = time_search::locate(history, target).await?;
        let at = history.position_of(target).await?;
        let newest = history.newest_points().await?;
        let mut restorer = Restorer { history, scratch: &mut scratch, on_progress };
        let mut restored = restorer.point(at, target).await?;
        newest.raise(&mut restored);
        restored.first_chain = first;
        restored.is_after_archive = target.time().is_some_and(|time| time.first_after.is_none());
        Ok(restored)
    })
}

/// Restores points of a history.
struct Restorer<'a> {
    history: &'a History,
    scratch: &'a mut ValueScratch,
    on_progress: ProgressCallback<'a>,
}

impl Restorer<'_> {
    /// The state at `target` in the chain `at`.
    fn point(
        &mut self,
        at: usize,
        target: RestoreTarget,
    ) -> BoxFuture<'_, Result<RestoredState, RestoreFailure>> {
        Box::pin(async move {
            let chain = self.history.chain(at).await?;
            let mut bases = BaseSnapshotCandidates::before(chain, target).await?;
            let (start, first) = match self.start(at, target, &mut bases).await {
                Ok(start) => start,
                Err(RestoreFailure { failure, nearest }) => {
                    return Err(bases.explain_start(*failure, nearest.before).await);
                }
            };
            let mut replay = SegmentReplay::begin(start, target, self.scratch);
            // A restore from an earlier base would fail in the same way.
            let Err(failure) = replay.run(chain, first, self.on_progress).await else {
                return Ok(replay.finish());
            };
            let mut failure = bases.explain(failure, replay.point()).await;
            if matches!(*failure.failure, RestoreFailureCause::Skipped { .. })
                && at + 1 < self.history.len()
            {
                failure.nearest.after = self.history.chain(at + 1).await?.known_opening();
            }
            Err(failure)
        })
    }

    /// The nearest state before the target that can be read, and the first segment after it.
    async fn start(
        &mut self,
        at: usize,
        wanted: RestoreTarget,
        bases: &mut BaseSnapshotCandidates<'_>,
    ) -> Result<(RestoredState, u64), RestoreFailure> {
        let chain = self.history.chain(at).await?;
        while let Some(base) = bases.next().await {
            let read = match base {
                Ok(base) => {
                    self.state_of(&chain.archive, &base).await.map(|it| (it, base.next_segment))
                }
                Err(error) => Err(RestoreFailureCause::Base(error)),
            };
            match read {
                Ok(start) => return Ok(start),
                Err(failure) => bases.pass_over(failure)?,
            }
        }
        if let Some(opening) = self.opening(at).await? {
            return Ok((opening, 1));
        }
        let has_expired = !chain.bases.is_empty() && chain.known_opening().is_none();
        let ending_before = match at.checked_sub(1) {
            Some(before) => Some(&self.history.chain(before).await?.ending),
            None => None,
        };
        Err(match ending_before {
            Some(ChainEnding::Ended(_end, ended_at)) if !has_expired => RestoreFailure {
                failure: Box::new(RestoreFailureCause::NoBaseAfterEnd { wanted }),
                nearest: Box::new(NearestRestorePoints { before: Some(*ended_at), after: None }),
            },
            Some(ChainEnding::Unknown(error)) if !has_expired => error.clone().into(),
            _ if chain.bases.is_empty() => {
                RestoreFailureCause::Empty { location: chain.archive.location().to_owned() }.into()
            }
            _ => RestoreFailureCause::NothingBefore { wanted }.into(),
        })
    }

    /// Reads a base.
    async fn state_of(
        &mut self,
        archive: &Archive,
        base: &BaseSnapshot,
    ) -> Result<RestoredState, RestoreFailureCause> {
        let (mut bytes, of) = (0, base.bytes());
        let mut reader = archive.read_base(base);
        let mut restore = StoreRestorer::new();
        let unusable = |source| RestoreFailureCause::BaseContent { base: base.name, source };
        while let Some(chunk) = reader.next_chunk().await.map_err(RestoreFailureCause::Base)? {
            restore.push(&chunk).map_err(unusable)?;
            self.scratch.trim(&mut restore).await.map_err(RestoreFailureCause::Values)?;
            bytes += chunk.len() as u64;
            (self.on_progress)(RestoreProgress::BaseSnapshot { bytes: bytes.min(of), of });
        }
        let mut store = restore.finish().map_err(unusable)?;
        store.set_wall_ms(base.at.wall_ms);
        Versions::default().check_store(&store).map_err(RestoreFailureCause::Rules)?;
        if base.at.state.is_none_or(|state| state.hash != store.hash()) {
            return Err(RestoreFailureCause::OtherBase { base: base.name });
        }
        Ok(RestoredState {
            reached: store.high_water_marks(),
            store,
            last: base.at.position,
            first_chain: archive.cluster_id(),
            epoch: base.written_by.epoch,
            newest: base.at,
            base: base.at,
            entries: 0,
            comparisons: 1,
            is_after_archive: false,
            unreadable: None,
        })
    }

    /// The state before the first segment of the chain `at`; `None` if the archive does not have it.
    ///
    /// After a switchover it is the state at the END of the chain before, and after a failover that
    /// state with the jump of the revision. A cluster that replaced the primary had a state of its own,
    /// which it archived as the chain's initial base. The first segment has the hash of the result.
    async fn opening(&mut self, at: usize) -> Result<Option<RestoredState>, RestoreFailure> {
        let chain = self.history.chain(at).await?;
        // The first chain has no opening.
        let Some(opening) = chain.opening.clone()? else { return Ok(None) };
        let before = self.history.chain(at - 1).await?;
        let ChainEnding::Ended(end, ended_at) = &before.ending else { return Ok(None) };
        let initial = chain.archive.initial();
        let mut state = match initial.bases().await?.pop() {
            Some(name) => {
                let base = initial.base(&name).await?;
                self.state_of(&initial, &base).await?
            }
            None => self.point(at - 1, RestoreTarget::exactly(ended_at)).await?,
        };
        if !open(&mut state.store, before.archive.cluster_id(), end, &opening) {
            return Ok(None);
        }
        let (epoch, comparisons) = (end.successor_epoch, state.comparisons + 1);
        Ok(Some(RestoredState { last: opening.position, epoch, comparisons, ..state }))
    }
}

/// Opens the chain after the `end` of the chain `ended`; returns whether `store` is then at `opening`.
fn open(store: &mut Store, ended: u64, end: &ChainEnd, opening: &RestorePoint) -> bool {
    let Some(wanted) = opening.state else { return false };
    let jump = (end.kind == ChainEndKind::Failover).then(|| HighWaterMarks {
        sequence: opening.sequence.saturating_sub(EPOCH_JUMP),
        revision: wanted.revision.saturating_sub(EPOCH_JUMP),
    });
    // The first primary does not store the id of its pair, which is its own.
    let chain = store.site().chain;
    let chain = if chain.id == 0 { Chain { home: ended, ..chain } } else { chain };
    store.replay_opening(chain_after(chain, end), jump);
    wanted == StoreFingerprint::of(store)
}
