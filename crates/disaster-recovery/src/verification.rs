//! Checks that everything in an archive can be restored.
//!
//! Every base is read into a store, and the segments between it and the next base are applied to it
//! and compared with their state hashes. So each object is read once, and memory holds one store.
//! A problem does not end the verification: all are reported.

use mainstay_world::BoxFuture;

use crate::{
    archive::{Archive, ArchiveError},
    base::Base,
    restore::{Failure, OnProgress, Replay, Target, read_base},
};

/// The most problems that are reported.
const PROBLEMS_MAX: usize = 100;

/// The result of a verification.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verification {
    /// The bases that were read.
    pub bases: u64,
    /// The segments that were applied.
    pub segments: u64,
    /// How often the state hash was compared.
    pub comparisons: u64,
    /// What cannot be restored, as sentences; the first hundred.
    pub problems: Vec<String>,
}

/// Reads the whole archive.
///
/// # Errors
/// [`ArchiveError`] if the archive cannot be listed.
pub fn verify<'a>(
    archive: &'a Archive,
    on_progress: OnProgress<'a>,
) -> BoxFuture<'a, Result<Verification, ArchiveError>> {
    Box::pin(async move {
        let mut found = Verification::default();
        let newest = archive.newest_segment(0).await?.unwrap_or(0);
        let oldest = archive.segments_after(0).await?.first().copied().unwrap_or(1);
        let mut bases = Vec::new();
        for name in archive.bases().await? {
            match archive.base(&name).await {
                Ok(base) => bases.push(base),
                Err(error) => found.report(&error),
            }
        }
        for (at, base) in bases.iter().enumerate() {
            // The segment in which the next base lies belongs to both.
            let end = bases.get(at + 1).map_or(newest, |next| next.next_segment.min(newest));
            let segments = (base.next_segment, end);
            let has_segments = base.next_segment >= oldest && base.next_segment <= end;
            let checked = check(archive, base, has_segments.then_some(segments), on_progress).await;
            match checked {
                Ok(comparisons) => found.comparisons += comparisons,
                Err(failure) => found.report(&failure),
            }
            found.bases += 1;
            found.segments += if has_segments { end + 1 - base.next_segment } else { 0 };
        }
        if bases.is_empty() {
            let place = archive.place().to_owned();
            found.report(&Failure::Empty { place });
        }
        Ok(found)
    })
}

/// Restores a base and applies the segments after it; returns how often the hash was compared.
async fn check(
    archive: &Archive,
    base: &Base,
    segments: Option<(u64, u64)>,
    on_progress: OnProgress<'_>,
) -> Result<u64, Failure> {
    let store = read_base(archive, base, on_progress).await?;
    let mut replay = Replay::begin(store, base, Target::Newest);
    if let Some(segments) = segments {
        replay.segments(archive, segments, on_progress).await?;
    }
    Ok(replay.comparisons())
}

impl Verification {
    fn report(&mut self, problem: &dyn std::fmt::Display) {
        if self.problems.len() < PROBLEMS_MAX {
            self.problems.push(problem.to_string());
        }
    }
}
