//! The chains that a restore can use: which of them has the target, and how far they go on.
//!
//! An object that cannot be read is kept as a value here, because it matters only for the points
//! that need it. So an old point is restored although the key of the newest objects is lost.

use mainstay_kv::HighWaterMarks;

use crate::{
    archive::{
        Archive, ArchiveError, lineage::ChainEnding, object_names::BaseSnapshotName,
        point::RestorePoint,
    },
    restore::{RestoreTarget, RestoredState},
};

/// How many of the last segments of a chain are tried to find its newest point.
const NEWEST_TRIED_MAX: usize = 100;

/// What a read gave that the store has responded to: the object, or why it cannot be used.
pub(super) type Readable<T> = Result<T, ArchiveError>;

/// Fails only if the store does not respond.
pub(super) fn readable<T>(read: Result<T, ArchiveError>) -> Result<Readable<T>, ArchiveError> {
    match read {
        Err(error) if error.is_outage() => Err(error),
        read => Ok(read),
    }
}

/// A chain and all that continue it, the oldest first.
pub(super) struct History {
    pub(super) chains: Vec<HistoryChain>,
}

pub(super) struct HistoryChain {
    pub(super) archive: Archive,
    pub(super) ending: ChainEnding,
    /// The bases from which a restore may start, the oldest first.
    pub(super) bases: Vec<BaseSnapshotName>,
    /// The point before segment 1; `None` without that segment, and in the first chain.
    pub(super) opening: Readable<Option<RestorePoint>>,
}

/// How far a history goes on.
#[derive(Default)]
pub(super) struct NewestPoints {
    points: Vec<RestorePoint>,
    /// Why it may go on beyond them.
    unreadable: Option<ArchiveError>,
}

impl History {
    pub(super) async fn read(first: &Archive) -> Result<Self, ArchiveError> {
        let mut chains: Vec<HistoryChain> = Vec::new();
        for (archive, ending) in first.endings().await? {
            let mut bases = archive.bases().await?;
            // A replaced primary may have written bases of a state after END.
            if let ChainEnding::Ended(_end, at) = &ending {
                bases.retain(|base| base.index <= at.position.index);
            }
            let segment =
                if chains.is_empty() { Ok(None) } else { readable(archive.segment(1).await)? };
            let opening = segment.map(|found| found.map(|(segment, _digest)| segment.from));
            chains.push(HistoryChain { archive, ending, bases, opening });
        }
        Ok(Self { chains })
    }

    /// The position of the chain that has `target`.
    pub(super) fn chain_of(&self, target: RestoreTarget) -> usize {
        let is_passed = |pair: &&[HistoryChain]| match &pair[0].ending {
            ChainEnding::Ended(end, at) => {
                target.lies_after(end, at, pair[1].known_opening().as_ref())
            }
            _last => false,
        };
        self.chains.windows(2).take_while(is_passed).count()
    }

    /// The newest points of the chains from `at` on. How far their revisions jumped depended on
    /// clocks, so the time alone gives no certain bound.
    pub(super) async fn newest_points(&self, at: usize) -> Result<NewestPoints, ArchiveError> {
        let mut newest = NewestPoints::default();
        for chain in self.chains[at..].iter().rev() {
            newest.add(chain).await?;
            if newest.points.iter().any(|point| point.state.is_some()) {
                break;
            }
        }
        Ok(newest)
    }
}

impl HistoryChain {
    /// The point before segment 1, if that can be read.
    pub(super) fn known_opening(&self) -> Option<RestorePoint> {
        self.opening.as_ref().ok().copied().flatten()
    }
}

impl NewestPoints {
    /// Adds the newest base and the newest segment of `chain` that can be read.
    async fn add(&mut self, chain: &HistoryChain) -> Result<(), ArchiveError> {
        let archive = &chain.archive;
        if let ChainEnding::Unknown(error) = &chain.ending {
            self.unreadable.get_or_insert_with(|| error.clone());
        }
        if let Some(name) = chain.bases.last() {
            let base = self.known(archive.base(name).await)?;
            self.points.extend(base.map(|base| base.at));
        }
        let last = self.known(archive.newest_segment(0).await)?.flatten().unwrap_or(0);
        for number in (1..=last).rev().take(NEWEST_TRIED_MAX) {
            if let Some((segment, _digest)) = self.known(archive.segment(number).await)?.flatten() {
                self.points.push(segment.to);
                break;
            }
        }
        Ok(())
    }

    fn known<T>(&mut self, read: Result<T, ArchiveError>) -> Result<Option<T>, ArchiveError> {
        match readable(read)? {
            Ok(object) => Ok(Some(object)),
            Err(error) => {
                self.unreadable.get_or_insert(error);
                Ok(None)
            }
        }
    }

    /// Raises the newest point and the highest numbers of `restored` to these points.
    pub(super) fn raise(self, restored: &mut RestoredState) {
        let own = restored.store.high_water_marks();
        for point in self.points {
            let revision = point.state.map_or_else(
                || {
                    // An upper bound: each entry adds one revision, and one for each lease that
                    // ends, which was granted by an entry or is in the store.
                    let entries = point.sequence.saturating_sub(own.sequence);
                    let more =
                        entries.saturating_mul(2).saturating_add(restored.store.lease_count());
                    own.revision.saturating_add(more)
                },
                |state| state.revision,
            );
            restored.reached =
                restored.reached.max(HighWaterMarks { sequence: point.sequence, revision });
            if point.sequence > restored.newest.sequence {
                restored.newest = point;
            }
        }
        restored.unreadable = self.unreadable;
    }
}
