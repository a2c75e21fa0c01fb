//! The bases from which a point can be restored, the nearest first.
//!
//! Revision and sequence are in the bases themselves, so a base is found by a binary search. The
//! times in their names may be wrong, and count only where the entries are gone.

use mainstay_storage::LogPosition;

use crate::{
    archive::{
        Archive, ArchiveError, base::BaseSnapshot, object_names::BaseSnapshotName,
        point::RestorePoint,
    },
    restore::{
        RestoreTarget,
        clock_skew::GAP_MS_MAX,
        failure::{NearestRestorePoints, RestoreFailure, RestoreFailureCause},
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
}

impl<'a> BaseSnapshotCandidates<'a> {
    /// The bases at or before `target`.
    pub(super) async fn before(
        archive: &'a Archive,
        target: RestoreTarget,
    ) -> Result<Self, RestoreFailure> {
        let alone = |failure| RestoreFailure {
            failure: Box::new(failure),
            nearest: NearestRestorePoints::default(),
        };
        let names = archive.usable_bases().await.map_err(|error| alone(error.into()))?;
        if names.is_empty() {
            return Err(alone(RestoreFailureCause::Empty {
                location: archive.location().to_owned(),
            }));
        }
        let mut bases = Self { archive, names, left: 0, before_target: 0 };
        let count = match (target, target.time()) {
            (_, Some(time)) => bases.up_to_time(time).await,
            (RestoreTarget::Revision(wanted), None) => {
                bases.count(|at| at.state.is_none_or(|state| state.revision <= wanted)).await
            }
            (_newest, None) => Ok(bases.names.len()),
        };
        bases.left = count.map_err(alone)?;
        bases.before_target = bases.left;
        Ok(bases)
    }

    /// The next base to try; `None` if there is none left.
    pub(super) async fn next(&mut self) -> Option<Result<BaseSnapshot, RestoreFailureCause>> {
        self.left = self.left.checked_sub(1)?;
        Some(self.archive.base(&self.names[self.left]).await.map_err(RestoreFailureCause::Base))
    }

    /// Adds the nearest points that can be restored; `last` is the last one that was reached.
    pub(super) async fn explain(
        &self,
        failure: RestoreFailureCause,
        last: Option<RestorePoint>,
    ) -> RestoreFailure {
        let behind = match (&failure, last) {
            // No point follows the newest one.
            (RestoreFailureCause::NothingThatFar { .. }, _) => None,
            (_, Some(last)) => self.names.iter().find(|base| base.index > last.position.index),
            (_, None) => self.names.get(self.before_target),
        };
        let after = match behind {
            Some(base) => Some(self.point_of(base).await),
            None => None,
        };
        let nearest = NearestRestorePoints { before: last, after };
        RestoreFailure { failure: Box::new(failure), nearest }
    }

    /// The number of bases that are at or before a time.
    async fn up_to_time(&mut self, time: LocatedTime) -> Result<usize, RestoreFailureCause> {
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
    ) -> Result<usize, RestoreFailureCause> {
        let (mut low, mut high) = (0, self.names.len());
        while low < high {
            let middle = low.midpoint(high);
            match self.archive.base(&self.names[middle]).await {
                Ok(base) if is_early(&base.at) => low = middle + 1,
                Ok(_later) => high = middle,
                Err(error @ ArchiveError::Store { .. }) => return Err(error.into()),
                Err(_damaged) => {
                    self.names.remove(middle);
                    high -= 1;
                }
            }
        }
        Ok(low)
    }

    async fn point_of(&self, name: &BaseSnapshotName) -> RestorePoint {
        match self.archive.base(name).await {
            Ok(base) => base.at,
            // Fall back to the index and time in its name.
            Err(_unreadable) => RestorePoint {
                position: LogPosition { index: name.index, term: 0 },
                sequence: 0,
                wall_ms: name.wall_ms,
                state: None,
            },
        }
    }
}
