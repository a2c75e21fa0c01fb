//! Follows a chain to its end, and from there to the chain that continues it.

use mainstay_kv::{Chain, HighWaterMarks, SeenChain, Site};
use mainstay_site_roles::{REPLACEMENT_EPOCHS, chain_id};
use mainstay_storage::Identity;
use mainstay_world::{BoxFuture, wall_clock_ms};

use crate::{
    Archive, ArchiveError,
    archive::{
        PUT_TIMEOUT,
        digest::Digest,
        object_names::BaseSnapshotName,
        point::RestorePoint,
        readable,
        segment::{ChainEnd, ChainEndKind, ChainTail, Segment},
        site_record::SiteRecord,
    },
};

/// More commands than a cluster applies in a millisecond.
const COMMANDS_PER_MS_MAX: u64 = 1_000;

/// By how much a change of roles raises the epoch: by two in a replacement.
const EPOCH_STEPS: [u64; 2] = [1, REPLACEMENT_EPOCHS];

/// Whether a chain has ended.
#[derive(Debug, Clone)]
pub(crate) enum ChainEnding {
    /// It has no segment.
    Empty,
    /// Its newest segment, which has this number and epoch and ends at this point, is not an END.
    Open { number: u64, epoch: u64, at: RestorePoint },
    /// It has this END, at this point.
    Ended(ChainEnd, RestorePoint),
    /// Its newest segment cannot be read, so other chains may follow.
    Unknown(ArchiveError),
}

/// The newest segment of a chain.
pub(crate) struct NewestSegment {
    pub(crate) number: u64,
    /// The segment and its digest, or why it is missing or damaged.
    pub(crate) content: Result<(Segment, Digest), ArchiveError>,
}

/// The chain that a site writes or follows.
pub(crate) const fn chain_of(site: &Site, own: Identity) -> Chain {
    if site.chain.id == 0 {
        Chain { id: own.cluster_id, epoch: own.epoch, home: own.cluster_id }
    } else {
        site.chain
    }
}

fn next_id(end: &ChainEnd) -> u64 {
    chain_id(end.successor, end.successor_epoch)
}

/// The highest numbers that a cluster can have used `elapsed_ms` after it had `reached`.
pub(crate) const fn reachable_in(reached: HighWaterMarks, elapsed_ms: u64) -> HighWaterMarks {
    let more = elapsed_ms.saturating_mul(COMMANDS_PER_MS_MAX);
    HighWaterMarks {
        sequence: reached.sequence.saturating_add(more),
        revision: reached.revision.saturating_add(more),
    }
}

impl Archive {
    /// This chain and all that continue it, the oldest first. The last one may have no object yet.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub fn history(&self) -> BoxFuture<'_, Result<Vec<Self>, ArchiveError>> {
        Box::pin(async move {
            let (mut chains, mut epoch) = (vec![self.clone()], 0);
            while let Some((end, _at)) = chains[chains.len() - 1].end().await?
                && end.leads_on_from(epoch)
            {
                epoch = end.successor_epoch;
                chains.push(self.sibling(next_id(&end)));
            }
            Ok(chains)
        })
    }

    /// Whether a site of the pair that began with this chain has written the chain after `epoch`.
    pub(crate) async fn has_chain_after(&self, epoch: u64) -> Result<bool, ArchiveError> {
        let records = SiteRecord::list(self, self.cluster_id()).await?;
        for record in records.iter().filter(|record| record.is_paired) {
            for step in EPOCH_STEPS {
                let next = self.sibling(chain_id(record.cluster_id, epoch.saturating_add(step)));
                if !next.segments_after(0).await?.is_empty() {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Checks that no chain can follow those of [`Self::history`].
    ///
    /// # Errors
    /// [`ArchiveError`]: the segment that would tell is missing or cannot be read.
    pub fn check_history_is_complete(&self) -> BoxFuture<'_, Result<(), ArchiveError>> {
        Box::pin(async move {
            let last = self.history().await?.pop().unwrap_or_else(|| self.clone());
            match last.ending().await? {
                ChainEnding::Unknown(error) => Err(error),
                ChainEnding::Open { number, epoch, .. } if self.has_chain_after(epoch).await? => {
                    Err(last.missing_segment(number + 1))
                }
                _known => Ok(()),
            }
        })
    }

    /// Finds and reads the newest segment; `None` if the chain has none. A store that fails says
    /// nothing about the segment, so that is an error.
    pub(crate) async fn read_newest(&self) -> Result<Option<NewestSegment>, ArchiveError> {
        let Some(number) = self.newest_segment(0).await? else { return Ok(None) };
        let missing = || self.missing_segment(number);
        let bytes = self.fetch_expected_segment(number).await;
        match bytes.and_then(|bytes| self.open_segment(number, &bytes.ok_or_else(missing)?)) {
            Err(error @ ArchiveError::Store { .. }) => Err(error),
            content => Ok(Some(NewestSegment { number, content })),
        }
    }

    /// Whether this chain has ended; an error only if the store does not respond.
    pub(crate) async fn ending(&self) -> Result<ChainEnding, ArchiveError> {
        let segment = match self.read_newest().await {
            Ok(Some(NewestSegment { content: Ok((segment, _digest)), .. })) => segment,
            Ok(None) => return Ok(ChainEnding::Empty),
            Err(error) if error.is_outage() => return Err(error),
            Err(error) | Ok(Some(NewestSegment { content: Err(error), .. })) => {
                return Ok(ChainEnding::Unknown(error));
            }
        };
        let Segment { number, written_by, to: at, .. } = segment;
        Ok(match segment.end() {
            Some(end) => ChainEnding::Ended(*end, at),
            None => ChainEnding::Open { number, epoch: written_by.epoch, at },
        })
    }

    /// The END of this chain and its point; `None` if the newest segment is not an END, or is
    /// damaged. [`Self::ending`] tells these apart.
    pub(crate) async fn end(&self) -> Result<Option<(ChainEnd, RestorePoint)>, ArchiveError> {
        match self.ending().await? {
            ChainEnding::Ended(end, at) => Ok(Some((end, at))),
            ChainEnding::Unknown(error @ ArchiveError::Store { .. }) => Err(error),
            ChainEnding::Empty | ChainEnding::Open { .. } | ChainEnding::Unknown(_) => Ok(None),
        }
    }

    /// How far this chain goes now. That takes no key.
    pub(crate) async fn extent(&self) -> Result<SeenChain, ArchiveError> {
        let (segment, bases) = futures_util::try_join!(self.newest_segment(0), self.bases())?;
        let base_index = bases.last().map_or(0, |base| base.index);
        Ok(SeenChain { segment: segment.unwrap_or(0), base_index })
    }

    /// Tries to end this chain after the segment `last`, for a new cluster with its first numbers, or for
    /// none. The caller reads the end of the chain again: another segment may have taken the number, or an
    /// earlier attempt.
    pub(crate) async fn end_history(
        &self,
        last: u64,
        successor: Option<(Identity, HighWaterMarks)>,
    ) -> Result<(), ArchiveError> {
        let previous = readable(self.segment(last).await)?.ok().flatten();
        let base = self.newest_base().await?.map(|base| (base.at, base.written_by.epoch));
        let of_segment = previous.as_ref().map(|(it, _digest)| (it.to, it.written_by.epoch));
        let newest = base.into_iter().chain(of_segment).max_by_key(|(at, _)| at.position.index);
        let (at, epoch) = newest.unwrap_or((RestorePoint::BEFORE_ALL, 1));
        let nobody = Identity { cluster_id: 0, node_id: 0, epoch: 0 };
        let (successor, first) = successor.unwrap_or((nobody, HighWaterMarks::default()));
        let end = ChainEnd {
            successor: successor.cluster_id,
            successor_epoch: successor.epoch,
            wall_ms: wall_clock_ms(),
            kind: ChainEndKind::NewCluster(first),
        };
        let written_by = Identity { cluster_id: self.cluster_id(), epoch, ..successor };
        let previous = previous.map(|(segment, digest)| ChainTail::of(&segment, digest));
        let marker = ChainTail::end(previous.as_ref(), written_by, at, end).numbered(last + 1);
        self.create_segment(marker.into(), PUT_TIMEOUT).await.map(drop)
    }

    /// The bases from which a restore may start, the oldest first: not those that a replaced primary
    /// wrote of a state after END.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub fn usable_bases(&self) -> BoxFuture<'_, Result<Vec<BaseSnapshotName>, ArchiveError>> {
        Box::pin(async move {
            let mut bases = self.bases().await?;
            if let Some((_end, at)) = self.end().await? {
                bases.retain(|base| base.index <= at.position.index);
            }
            Ok(bases)
        })
    }
}
