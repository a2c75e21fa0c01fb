//! Checks that everything in a history can be restored, chain by chain.
//!
//! Every base is read into a store, and the segments between it and the next base are applied to it
//! and compared with their state hashes. So each object is read once, and there is one store at a time,
//! whose large values are in temporary files. The segments before the first base of a later chain
//! are applied to the state with which that chain began.
//! A damaged or missing object does not end the verification: all are reported. A store that
//! refuses, or a missing key, does, because it says nothing about the objects.

use mainstay_api::BackupVerification;
use mainstay_site_roles::chain_id;
use mainstay_world::{BoxFuture, with_causes};

use crate::{
    archive::{
        Archive, ArchiveError, base::BaseSnapshot, lineage::ChainEnding, survey::ArchiveSurvey,
    },
    restore::{
        ProgressCallback, RestoreFailureCause, RestoreTarget, Restorer, SegmentReplay,
        history::History, scratch::ValueScratch,
    },
};

/// The most problems that are reported.
const PROBLEMS_MAX: usize = 100;

const NO_BASE: &str = "it has no base, so none of its points can be restored";

/// The result of a verification.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ArchiveVerification {
    /// The ids of the chains that were read, the oldest first.
    pub chains: Vec<u64>,
    /// The bases that were read.
    pub bases: u64,
    /// The segments that were applied.
    pub segments: u64,
    /// How often the state hash was compared.
    pub comparisons: u64,
    /// What cannot be restored, as sentences; the first hundred.
    pub problems: Vec<String>,
}

/// Reads `archive` and the chains that continue it.
///
/// # Errors
/// [`ArchiveError::Store`] if the archive cannot be read.
pub fn verify<'a>(
    archive: &'a Archive,
    on_progress: ProgressCallback<'a>,
) -> BoxFuture<'a, Result<ArchiveVerification, ArchiveError>> {
    verify_within(archive, &ValueScratch::temporary, on_progress)
}

/// As [`verify`]; `new_scratch` gives the place for the large values of each chain.
pub(crate) fn verify_within<'a>(
    archive: &'a Archive,
    new_scratch: &'a (dyn Fn() -> ValueScratch + Sync),
    on_progress: ProgressCallback<'a>,
) -> BoxFuture<'a, Result<ArchiveVerification, ArchiveError>> {
    Box::pin(async move {
        let survey = ArchiveSurvey::take(archive).await?;
        let history = &History::beginning_with(&survey, archive.cluster_id()).await?;
        let chains = (0..history.len()).map(|at| history.archive(at).cluster_id()).collect();
        let mut found = ArchiveVerification { chains, ..ArchiveVerification::default() };
        let mut follows_kept_end = false;
        for at in 0..history.len() {
            let scratch = &mut new_scratch();
            let restorer = &mut Restorer { history, scratch, on_progress };
            follows_kept_end = found.chain(restorer, at, follows_kept_end).await?;
        }
        if found.bases == 0 && found.problems.is_empty() {
            found.problems.push(
                RestoreFailureCause::Empty { location: archive.location().to_owned() }.to_string(),
            );
        }
        Ok(found)
    })
}

impl ArchiveVerification {
    /// Its form in JSON. It is a problem if the chains do not lead to `current_chain`, which the
    /// cluster uses now.
    #[must_use]
    pub fn into_report(self, current_chain: Option<u64>) -> BackupVerification {
        let mut report = BackupVerification::default();
        report.chains = self.chains.iter().map(|id| format!("{id:016x}")).collect();
        (report.bases, report.segments) = (self.bases, self.segments);
        (report.hashes_compared, report.problems) = (self.comparisons, self.problems);
        if let Some(current) = current_chain.filter(|current| !self.chains.contains(current)) {
            report.problems.push(format!(
                "the cluster uses the chain {current:016x}, but the last segment of chain {}, which \
                 leads on to it, is missing or damaged; verify and restore later points with \
                 --cluster {current:016x}",
                report.chains.last().map_or("", String::as_str),
            ));
        }
        report
    }

    /// Verifies the chain `at`; returns whether retention has kept the state at its end, which
    /// `follows_kept_end` says of the chain before it.
    async fn chain(
        &mut self,
        restorer: &mut Restorer<'_>,
        at: usize,
        follows_kept_end: bool,
    ) -> Result<bool, ArchiveError> {
        let history = restorer.history;
        let (own, chain) = (history.chain(at).await?, history.archive(at));
        let newest = chain.newest_segment(0).await?.unwrap_or(0);
        let oldest = chain.segments_after(0).await?.first().copied().unwrap_or(1);
        // Of a chain that has ended, retention deletes all segments but END, and later the bases.
        let has_entries = newest >= oldest + u64::from(at + 1 < history.len());
        let mut bases = Vec::new();
        for name in &own.bases {
            match chain.base(name).await {
                Ok(base) => bases.push(base),
                Err(error) => self.report(chain, RestoreFailureCause::Base(error))?,
            }
        }
        // The segment in which the next base lies belongs to both.
        let end_before =
            |next: Option<&BaseSnapshot>| next.map_or(newest, |next| next.next_segment.min(newest));
        let opening = own.known_opening().filter(|_opening| follows_kept_end);
        let is_before_bases = |index| bases.first().is_none_or(|base| base.name.index > index);
        if opening.is_some_and(|opening| is_before_bases(opening.position.index)) {
            self.check_opening(restorer, at, end_before(bases.first())).await?;
        } else if own.bases.is_empty() && has_entries {
            self.note(chain, NO_BASE.to_owned());
        }
        for (number, base) in bases.iter().enumerate() {
            let next = bases.get(number + 1);
            let end = end_before(next);
            // Retention keeps older bases without their segments, but not the newest one.
            let is_kept = base.next_segment >= oldest || (next.is_none() && has_entries);
            let has_segments = is_kept && base.next_segment <= end;
            let segments = has_segments.then_some((base.next_segment, end));
            match check(restorer, chain, base, segments, next.is_none()).await {
                Ok(comparisons) => self.comparisons += comparisons,
                Err(failure) => self.report(chain, failure)?,
            }
            self.bases += 1;
            self.segments += if has_segments { end + 1 - base.next_segment } else { 0 };
        }
        match &own.ending {
            ChainEnding::Unknown(error) => self.report(chain, error.clone().into())?,
            ChainEnding::Ended(end, _at) if at + 1 < history.len() => {
                let named = chain_id(end.successor, end.successor_epoch);
                if named != history.archive(at + 1).cluster_id() {
                    self.note(chain, format!("the chain {named:016x} that follows it is missing"));
                }
            }
            _last => {}
        }
        Ok(has_entries || opening.is_some())
    }

    /// Applies the segments of the chain `at` up to `end` to the state with which it began.
    async fn check_opening(
        &mut self,
        restorer: &mut Restorer<'_>,
        at: usize,
        end: u64,
    ) -> Result<(), ArchiveError> {
        let own = restorer.history.chain(at).await?;
        let chain = &own.archive;
        let opening = match restorer.opening(at).await {
            Ok(Some(opening)) => opening,
            // Earlier releases archive no initial base; the chain then begins with its first one.
            Ok(None) if !own.bases.is_empty() => return Ok(()),
            Ok(None) => {
                self.note(chain, NO_BASE.to_owned());
                return Ok(());
            }
            Err(failure) => return self.report(chain, *failure.failure),
        };
        let mut replay = SegmentReplay::begin(opening, RestoreTarget::Newest, restorer.scratch);
        match replay.segments(chain, (1, end), restorer.on_progress).await {
            Ok(_is_reached) => self.comparisons += replay.finish().comparisons,
            Err(failure) => self.report(chain, failure)?,
        }
        self.segments += end;
        Ok(())
    }

    /// Records a problem of an object, and returns a failure of the store.
    fn report(
        &mut self,
        chain: &Archive,
        failure: RestoreFailureCause,
    ) -> Result<(), ArchiveError> {
        let problem = match failure {
            RestoreFailureCause::Archive(error) | RestoreFailureCause::Base(error) => match error {
                ArchiveError::Store { .. } => return Err(error),
                of_an_object => with_causes(&of_an_object),
            },
            other => other.to_string(),
        };
        self.note(chain, problem);
        Ok(())
    }

    fn note(&mut self, chain: &Archive, problem: String) {
        let problem = format!("chain {:016x}: {problem}", chain.cluster_id());
        if self.problems.len() < PROBLEMS_MAX && !self.problems.contains(&problem) {
            self.problems.push(problem);
        }
    }
}

/// Restores a base and applies the segments after it; returns how often the hash was compared.
async fn check(
    restorer: &mut Restorer<'_>,
    archive: &Archive,
    base: &BaseSnapshot,
    segments: Option<(u64, u64)>,
    is_newest: bool,
) -> Result<u64, RestoreFailureCause> {
    let state = restorer.state_of(archive, base).await?;
    let mut replay = SegmentReplay::begin(state, RestoreTarget::Newest, restorer.scratch);
    if let Some(segments) = segments {
        replay.segments(archive, segments, restorer.on_progress).await?;
    } else if is_newest {
        // Fails as a restore does if the segments that show the end are gone.
        replay.segments_after_base(archive, base.next_segment).await?;
    }
    Ok(replay.finish().comparisons)
}
