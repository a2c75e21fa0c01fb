//! The bases from which a point can be restored, the nearest first.
//!
//! The names of bases carry their times. Their revisions are in the bases themselves, so a base for
//! a revision is found by a binary search.

use mainstay_storage::LogPosition;

use crate::{
    archive::{Archive, ArchiveError},
    base::Base,
    names::BaseName,
    point::Point,
    restore::{
        Target,
        failure::{Failure, Nearest, RestoreFailure},
    },
};

pub(super) struct Bases<'a> {
    archive: &'a Archive,
    /// All bases, the oldest first.
    names: Vec<BaseName>,
    /// How many of them were not tried yet; they are tried from the last one on.
    left: usize,
    /// How many of them are at or before the wanted point.
    before_target: usize,
}

impl<'a> Bases<'a> {
    /// The bases at or before `target`.
    pub(super) async fn before(
        archive: &'a Archive,
        target: Target,
    ) -> Result<Self, RestoreFailure> {
        let alone =
            |failure| RestoreFailure { failure: Box::new(failure), nearest: Nearest::default() };
        let names = archive.bases_before_end().await.map_err(|error| alone(error.into()))?;
        if names.is_empty() {
            return Err(alone(Failure::Empty { place: archive.place().to_owned() }));
        }
        let mut bases = Self { archive, names, left: 0, before_target: 0 };
        bases.left = match target {
            Target::Newest => bases.names.len(),
            Target::Time(wanted) => bases.names.partition_point(|base| base.wall_ms <= wanted),
            Target::Revision(wanted) => bases.up_to_revision(wanted).await.map_err(alone)?,
        };
        bases.before_target = bases.left;
        Ok(bases)
    }

    /// The next base to try; `None` if there is none left.
    pub(super) async fn next(&mut self) -> Option<Result<Base, Failure>> {
        self.left = self.left.checked_sub(1)?;
        Some(self.archive.base(&self.names[self.left]).await.map_err(Failure::Base))
    }

    /// Adds the nearest points that can be restored; `last` is the last one that was reached.
    pub(super) async fn explain(&self, failure: Failure, last: Option<Point>) -> RestoreFailure {
        let behind = match (&failure, last) {
            // No point follows the newest one.
            (Failure::NothingThatFar { .. }, _) => None,
            (_, Some(last)) => self.names.iter().find(|base| base.index > last.position.index),
            (_, None) => self.names.get(self.before_target),
        };
        let after = match behind {
            Some(base) => Some(self.point_of(base).await),
            None => None,
        };
        let nearest = Nearest { before: last, after };
        RestoreFailure { failure: Box::new(failure), nearest }
    }

    /// The number of bases that are at or before a revision. Bases that cannot be read are left
    /// out.
    async fn up_to_revision(&mut self, wanted: u64) -> Result<usize, Failure> {
        let (mut low, mut high) = (0, self.names.len());
        while low < high {
            let middle = low.midpoint(high);
            match self.archive.base(&self.names[middle]).await {
                Ok(base) => {
                    let revision = base.at.state.map_or(0, |state| state.revision);
                    if revision <= wanted { low = middle + 1 } else { high = middle }
                }
                Err(ArchiveError::Store { place, source }) => {
                    return Err(ArchiveError::Store { place, source }.into());
                }
                Err(_damaged) => {
                    self.names.remove(middle);
                    high -= 1;
                }
            }
        }
        Ok(low)
    }

    async fn point_of(&self, name: &BaseName) -> Point {
        match self.archive.base(name).await {
            Ok(base) => base.at,
            // Fall back to the index and time in its name.
            Err(_unreadable) => Point {
                position: LogPosition { index: name.index, term: 0 },
                sequence: 0,
                wall_ms: name.wall_ms,
                state: None,
            },
        }
    }
}
