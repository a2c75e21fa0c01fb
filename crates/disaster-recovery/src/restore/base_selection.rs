//! The bases from which a point can be restored, the nearest first.
//!
//! Revision and sequence are in the bases themselves, so a base is found by a binary search. The
//! times in their names may be wrong, and count only where the entries are gone.

use mainstay_world::with_causes;

use crate::{
    archive::{
        Archive, ArchiveError, base::BaseSnapshot, object_names::BaseSnapshotName,
        point::RestorePoint, readable,
    },
    restore::{
        RestoreTarget,
        clock_skew::GAP_MS_MAX,
        failure::{NearestRestorePoints, RestoreFailure, RestoreFailureCause},
        history::HistoryChain,
        target::LocatedTime,
    },
};

pub(super) struct BaseSnapshotCandidates<'a> {
    archive: &'a Archive,
    /// All bases, the oldest first.
    names: Vec<BaseSnapshotName>,
    /// How many of them were not tried yet; they are tried from the last one on.
    left: usize,
    /// How many of them are at or before the target.
    before_target: usize,
    /// Why the first base that was passed over cannot be used.
    passed_over: Option<RestoreFailureCause>,
    /// Why a base was left out whose point is not known.
    left_out: Option<ArchiveError>,
}

impl<'a> BaseSnapshotCandidates<'a> {
    /// The bases at or before `target`.
    pub(super) async fn before(
        chain: &'a HistoryChain,
        target: RestoreTarget,
    ) -> Result<Self, ArchiveError> {
        let (archive, names) = (&chain.archive, chain.bases.clone());
        let mut bases =
            Self { archive, names, left: 0, before_target: 0, passed_over: None, left_out: None };
        let count = match (target, target.time()) {
            (_, Some(time)) => bases.up_to_time(time).await,
            (RestoreTarget::Revision(wanted), None) => {
                bases.count(|at| at.state.is_none_or(|state| state.revision <= wanted)).await
            }
            (_newest, None) => Ok(bases.names.len()),
        };
        bases.left = count?;
        bases.before_target = bases.left;
        Ok(bases)
    }

    /// The next base to try; `None` if there is none left.
    pub(super) async fn next(&mut self) -> Option<Result<BaseSnapshot, ArchiveError>> {
        self.left = self.left.checked_sub(1)?;
        Some(self.archive.base(&self.names[self.left]).await)
    }

    /// Notes why a base cannot be used; an error if an earlier one would fail in the same way.
    pub(super) fn pass_over(
        &mut self,
        failure: RestoreFailureCause,
    ) -> Result<(), RestoreFailureCause> {
        if failure.is_outage() {
            return Err(failure);
        }
        tracing::warn!(%failure, "a base cannot be used; trying the one before it");
        self.passed_over.get_or_insert(failure);
        Ok(())
    }

    /// The failure of a restore that found no state to start from. A base that was passed over may
    /// have been one.
    pub(super) async fn explain_start(
        &mut self,
        failure: RestoreFailureCause,
        before: Option<RestorePoint>,
    ) -> RestoreFailure {
        let passed_over = self.unused().filter(|_cause| !failure.is_outage());
        let after = self.point_of(self.names.get(self.before_target)).await;
        let failure = Box::new(passed_over.unwrap_or(failure));
        RestoreFailure { failure, nearest: Box::new(NearestRestorePoints { before, after }) }
    }

    /// The failure of a restore that has reached `last`.
    pub(super) async fn explain(
        &mut self,
        failure: RestoreFailureCause,
        last: RestorePoint,
    ) -> RestoreFailure {
        let is_later = |base: &&BaseSnapshotName| base.index > last.position.index;
        let after = self.point_of(self.names[self.before_target..].iter().find(is_later)).await;
        // A base that could not be used may have made up for these failures.
        let failure = Box::new(match (failure, self.unused()) {
            (RestoreFailureCause::NotArchived { .. }, Some(base)) => base,
            (RestoreFailureCause::Archive(source @ ArchiveError::Store { .. }), Some(base))
                if !source.is_outage() =>
            {
                RestoreFailureCause::NeitherBaseNorSegment { base: with_causes(&base), source }
            }
            (failure, _base) => failure,
        });
        RestoreFailure {
            failure,
            nearest: Box::new(NearestRestorePoints { before: Some(last), after }),
        }
    }

    /// Why a base that may be at or before the target was not used.
    fn unused(&mut self) -> Option<RestoreFailureCause> {
        self.passed_over.take().or_else(|| self.left_out.take().map(RestoreFailureCause::Base))
    }

    /// The number of bases that are at or before a time.
    async fn up_to_time(&mut self, time: LocatedTime) -> Result<usize, ArchiveError> {
        let before = self.count(|at| at.sequence <= time.last_before).await?;
        if time.excludes(time.last_before.saturating_add(1)) {
            return Ok(before);
        }
        let end = self.count(|at| !time.excludes(at.sequence)).await?;
        let between = self.names.get(before..end).unwrap_or_default();
        // A base that claims to be much older than the time may have been named by a wrong clock.
        let age_ms_max = if before == 0 { u64::MAX } else { GAP_MS_MAX };
        let is_before = |base: &BaseSnapshotName| {
            time.wall_ms.checked_sub(base.wall_ms).is_some_and(|age_ms| age_ms <= age_ms_max)
        };
        let exact = between.iter().rposition(|base| base.wall_ms == time.wall_ms);
        let found = exact.or_else(|| between.iter().rposition(is_before));
        Ok(found.map_or(before.min(end), |at| before + at + 1))
    }

    /// The number of bases up to the last one for which `is_early` holds. Bases that cannot be read
    /// are left out.
    async fn count(
        &mut self,
        is_early: impl Fn(&RestorePoint) -> bool,
    ) -> Result<usize, ArchiveError> {
        let (mut low, mut high) = (0, self.names.len());
        while low < high {
            let middle = low.midpoint(high);
            match readable(self.archive.base(&self.names[middle]).await)? {
                Ok(base) if is_early(&base.at) => low = middle + 1,
                Ok(_later) => high = middle,
                Err(error) => {
                    self.left_out.get_or_insert(error);
                    self.names.remove(middle);
                    high -= 1;
                }
            }
        }
        Ok(low)
    }

    /// The point of a base, if that can be read.
    async fn point_of(&self, name: Option<&BaseSnapshotName>) -> Option<RestorePoint> {
        self.archive.base(name?).await.ok().map(|base| base.at)
    }
}
