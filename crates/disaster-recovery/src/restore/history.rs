//! The chains that a restore can use: which of them has the target, and how far they go on.
//!
//! A chain is read when it is needed, from the newest one backwards. So the cost of a restore depends
//! on how many changes of roles lie after its point, and not on those before it.
//!
//! An object that cannot be read is kept as a value here, because it matters only for the points
//! that need it. So an old point is restored although the key of the newest objects is lost.

use std::ops::Range;

use futures_util::future::{try_join_all, try_join3};
use mainstay_kv::HighWaterMarks;
use mainstay_site_roles::chain_id;
use tokio::sync::OnceCell;

use crate::{
    archive::{
        Archive, ArchiveError, Readable,
        lineage::ChainEnding,
        object_names::BaseSnapshotName,
        point::RestorePoint,
        readable,
        survey::{ArchiveSurvey, CHAINS_AT_ONCE},
    },
    restore::{RestoreTarget, RestoredState},
};

/// How many of the last segments of a chain are tried to find its newest point.
const NEWEST_TRIED_MAX: usize = 100;

/// The search for a time goes back until this many chains in a row have ended before it. The sites
/// write their chains in turns, so one site with a wrong clock does not end the search.
const CHAINS_BEFORE_TIME: usize = 4;

/// A chain and all that continue it, the oldest first. It has at least one chain.
pub(crate) struct History {
    chains: Vec<(Archive, OnceCell<HistoryChain>)>,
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
#[derive(Default, Clone)]
pub(super) struct NewestPoints {
    pub(super) points: Vec<RestorePoint>,
    /// The highest epoch that is known to have begun.
    pub(super) epoch: u64,
    /// The highest epoch in which one of the points was written.
    pub(super) written_epoch: u64,
    /// Why it may go on beyond them.
    pub(super) unreadable: Option<ArchiveError>,
}

impl History {
    /// The history from the chain `first` on. Its newest chain may have no object yet.
    pub(super) async fn beginning_with(
        survey: &ArchiveSurvey,
        first: u64,
    ) -> Result<Self, ArchiveError> {
        let listed = survey.history_of(first).and_then(|history| {
            let position = history.position_of(first)?;
            Some(&history.chains[position + 1..])
        });
        let later = listed.unwrap_or_default();
        let ids = [first].into_iter().chain(later.iter().map(|chain| chain.id));
        let mut history =
            Self { chains: ids.map(|id| (survey.chain(id), OnceCell::new())).collect() };
        // A listing may be out of date.
        let mut epoch = later.last().map_or(0, |chain| chain.epoch);
        while let ChainEnding::Ended(end, _at) = history.last().await?.ending
            && end.leads_on_from(epoch)
        {
            epoch = end.successor_epoch;
            history.chains.push((survey.chain(chain_id(end.successor, epoch)), OnceCell::new()));
        }
        Ok(history)
    }

    pub(super) const fn len(&self) -> usize {
        self.chains.len()
    }

    /// The objects of the chain at this position.
    pub(super) fn archive(&self, position: usize) -> &Archive {
        &self.chains[position].0
    }

    /// The chain at this position, which is read on the first call.
    pub(super) async fn chain(&self, position: usize) -> Result<&HistoryChain, ArchiveError> {
        let (archive, read) = &self.chains[position];
        let (is_first, is_last) = (position == 0, position + 1 == self.len());
        read.get_or_try_init(|| Box::pin(HistoryChain::read(archive, is_first, is_last))).await
    }

    /// The newest chain.
    pub(super) async fn last(&self) -> Result<&HistoryChain, ArchiveError> {
        self.chain(self.len() - 1).await
    }

    /// As [`Self::chain`], for a search that goes backwards. The further that has come, the more of
    /// the chains before this one are read at the same time.
    async fn chain_searching_back(&self, position: usize) -> Result<&HistoryChain, ArchiveError> {
        if !self.chains[position].1.initialized() {
            let count = (self.len() - 1 - position).clamp(1, CHAINS_AT_ONCE);
            let positions = (0..=position).rev().take(count);
            try_join_all(positions.map(|position| self.chain(position))).await?;
        }
        self.chain(position).await
    }

    /// The position of the chain that has `target`.
    pub(super) async fn position_of(&self, target: RestoreTarget) -> Result<usize, ArchiveError> {
        let mut position = self.len() - 1;
        while position > 0 && target != RestoreTarget::Newest {
            let opening = self.chain(position).await?.known_opening();
            let is_in_this_chain = match &self.chain_searching_back(position - 1).await?.ending {
                ChainEnding::Ended(end, at) => target.lies_after(end, at, opening.as_ref()),
                _end_is_lost => opening.is_some_and(|opening| target.lies_beyond(&opening)),
            };
            if is_in_this_chain {
                break;
            }
            position -= 1;
        }
        Ok(position)
    }

    /// The positions of the chains among which the time `wall_ms` has to be searched for.
    pub(super) async fn reaching_back_to(
        &self,
        wall_ms: u64,
    ) -> Result<Range<usize>, ArchiveError> {
        let (mut first, mut ended_before) = (self.len(), 0);
        while first > 0 && ended_before < CHAINS_BEFORE_TIME {
            first -= 1;
            ended_before = match &self.chain_searching_back(first).await?.ending {
                ChainEnding::Ended(end, at) if end.wall_ms.max(at.wall_ms) < wall_ms => {
                    ended_before + 1
                }
                _later_or_unknown => 0,
            };
        }
        Ok(first..self.len())
    }

    /// The newest points of the last chains, back to one whose revision is known.
    pub(super) async fn newest_points(&self) -> Result<NewestPoints, ArchiveError> {
        let mut newest = NewestPoints::default();
        for position in (0..self.len()).rev() {
            newest.add(self.chain_searching_back(position).await?).await?;
            if newest.points.iter().any(|point| point.state.is_some()) {
                break;
            }
        }
        Ok(newest)
    }
}

impl HistoryChain {
    async fn read(archive: &Archive, is_first: bool, is_last: bool) -> Result<Self, ArchiveError> {
        let opening = async {
            let segment = if is_first { Ok(None) } else { readable(archive.segment(1).await)? };
            Ok(segment.map(|found| found.map(|(segment, _digest)| segment.from)))
        };
        let (ending, mut bases, opening) =
            try_join3(archive.ending(), archive.bases(), opening).await?;
        let lost_end = |number| ChainEnding::Unknown(archive.missing_segment(number));
        let ending = match ending {
            ChainEnding::Open { number, .. } if !is_last => lost_end(number + 1),
            ChainEnding::Empty if !is_last => lost_end(1),
            ending => ending,
        };
        // A replaced primary may have written bases of a state after END.
        if let ChainEnding::Ended(_end, at) = &ending {
            bases.retain(|base| base.index <= at.position.index);
        }
        Ok(Self { archive: archive.clone(), ending, bases, opening })
    }

    /// The point before segment 1, if that can be read.
    pub(super) fn known_opening(&self) -> Option<RestorePoint> {
        self.opening.as_ref().ok().copied().flatten()
    }
}

impl NewestPoints {
    /// Adds the newest base and the newest segment of `chain` that can be read.
    async fn add(&mut self, chain: &HistoryChain) -> Result<(), ArchiveError> {
        let archive = &chain.archive;
        if let Some(name) = chain.bases.last()
            && let Some(base) = self.known(archive.base(name).await)?
        {
            self.add_point(base.at, base.written_by.epoch);
        }
        match &chain.ending {
            ChainEnding::Empty => {}
            ChainEnding::Open { epoch, at, .. } => self.add_point(*at, *epoch),
            ChainEnding::Ended(end, at) => {
                self.points.push(*at);
                self.epoch = self.epoch.max(end.successor_epoch);
            }
            ChainEnding::Unknown(error) => {
                self.unreadable = Some(error.clone());
                self.add_last_readable_segment(archive).await?;
            }
        }
        Ok(())
    }

    async fn add_last_readable_segment(&mut self, archive: &Archive) -> Result<(), ArchiveError> {
        let last = self.known(archive.newest_segment(0).await)?.flatten().unwrap_or(0);
        for number in (1..=last).rev().take(NEWEST_TRIED_MAX) {
            if let Some((segment, _digest)) = self.known(archive.segment(number).await)?.flatten() {
                self.add_point(segment.to, segment.written_by.epoch);
                break;
            }
        }
        Ok(())
    }

    fn add_point(&mut self, point: RestorePoint, epoch: u64) {
        self.points.push(point);
        self.epoch = self.epoch.max(epoch);
        self.written_epoch = self.written_epoch.max(epoch);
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
            let revision = point.revision().unwrap_or_else(|| {
                // An upper bound: each entry adds one revision, and one for each lease that
                // ends, which was granted by an entry or is in the store.
                let entries = point.sequence.saturating_sub(own.sequence);
                let more = entries.saturating_mul(2).saturating_add(restored.store.lease_count());
                own.revision.saturating_add(more)
            });
            restored.reached =
                restored.reached.max(HighWaterMarks { sequence: point.sequence, revision });
            if point.sequence > restored.newest.sequence {
                restored.newest = point;
            }
        }
        restored.unreadable = self.unreadable;
    }
}
