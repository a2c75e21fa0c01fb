//! Checks that everything in a history can be restored, chain by chain.
//!
//! Every base is read into a store, and the segments between it and the next base are applied to it
//! and compared with their state hashes. So each object is read once, and there is one store at a time,
//! whose large values are in temporary files.
//! A damaged or missing object does not end the verification: all are reported. A store that
//! refuses, or a missing key, does, because it says nothing about the objects.

use mainstay_world::{BoxFuture, with_causes};

use crate::{
    archive::{Archive, ArchiveError, base::BaseSnapshot},
    restore::{
        ProgressCallback, RestoreFailureCause, RestoreTarget, SegmentReplay, read_base,
        scratch::ValueScratch,
    },
};

/// The most problems that are reported.
const PROBLEMS_MAX: usize = 100;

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
    Box::pin(async move {
        let history = archive.history().await?;
        let chains = history.iter().map(Archive::cluster_id).collect();
        let mut found = ArchiveVerification { chains, ..ArchiveVerification::default() };
        for (at, chain) in history.iter().enumerate() {
            found.chain(chain, at + 1 < history.len(), on_progress).await?;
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
    async fn chain(
        &mut self,
        chain: &Archive,
        has_ended: bool,
        on_progress: ProgressCallback<'_>,
    ) -> Result<(), ArchiveError> {
        let newest = chain.newest_segment(0).await?.unwrap_or(0);
        let oldest = chain.segments_after(0).await?.first().copied().unwrap_or(1);
        // Of a chain that has ended, retention deletes all segments but END, and later the bases.
        let has_entries = newest >= oldest + u64::from(has_ended);
        let names = chain.usable_bases().await?;
        if names.is_empty() && has_entries {
            self.note(chain, "it has no base, so none of its points can be restored".to_owned());
        }
        let mut bases = Vec::new();
        for name in names {
            match chain.base(&name).await {
                Ok(base) => bases.push(base),
                Err(error) => self.report(chain, RestoreFailureCause::Base(error))?,
            }
        }
        for (at, base) in bases.iter().enumerate() {
            let next = bases.get(at + 1);
            // The segment in which the next base lies belongs to both.
            let end = next.map_or(newest, |next| next.next_segment.min(newest));
            // Retention keeps older bases without their segments, but not the newest one.
            let is_kept = base.next_segment >= oldest || (next.is_none() && has_entries);
            let has_segments = is_kept && base.next_segment <= end;
            let segments = has_segments.then_some((base.next_segment, end));
            match check(chain, base, segments, on_progress).await {
                Ok(comparisons) => self.comparisons += comparisons,
                Err(failure) => self.report(chain, failure)?,
            }
            self.bases += 1;
            self.segments += if has_segments { end + 1 - base.next_segment } else { 0 };
        }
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
        if self.problems.len() < PROBLEMS_MAX {
            self.problems.push(format!("chain {:016x}: {problem}", chain.cluster_id()));
        }
    }
}

/// Restores a base and applies the segments after it; returns how often the hash was compared.
async fn check(
    archive: &Archive,
    base: &BaseSnapshot,
    segments: Option<(u64, u64)>,
    on_progress: ProgressCallback<'_>,
) -> Result<u64, RestoreFailureCause> {
    let mut scratch = ValueScratch::temporary();
    let store = read_base(archive, base, &mut scratch, on_progress).await?;
    let mut replay = SegmentReplay::begin(store, base, RestoreTarget::Newest, &mut scratch);
    if let Some(segments) = segments {
        replay.segments(archive, segments, on_progress).await?;
    }
    Ok(replay.comparisons())
}
