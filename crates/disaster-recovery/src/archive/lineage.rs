//! How chains follow each other.
//!
//! A cluster's first chain is named by its id. Every failover and switchover ends a chain and begins
//! the next one, whose id is derived from what END says.

use std::sync::Arc;

use mainstay_kv::{Chain, HighWaterMarks, Site};
use mainstay_storage::Identity;
use mainstay_world::{BoxFuture, ObjectStore};

use crate::{
    Archive, ArchiveError,
    archive::{object_names::BaseSnapshotName, point::RestorePoint, segment::ChainEnd},
};

/// More commands than a cluster applies in a millisecond.
const COMMANDS_PER_MS_MAX: u64 = 1_000;

/// The chain that a site writes or follows.
pub(crate) const fn chain_of(site: &Site, own: Identity) -> Chain {
    if site.chain.id == 0 {
        Chain { id: own.cluster_id, epoch: own.epoch, home: own.cluster_id }
    } else {
        site.chain
    }
}

/// The chain that follows the `end` of `chain`.
pub(crate) fn chain_after(chain: Chain, end: &ChainEnd) -> Chain {
    Chain { id: next_id(end), epoch: end.successor_epoch, home: chain.home }
}

fn next_id(end: &ChainEnd) -> u64 {
    xxhash_rust::xxh3::xxh3_64_with_seed(&end.successor.to_le_bytes(), end.successor_epoch).max(1)
}

/// The highest numbers that a cluster can have used `elapsed_ms` after it had `reached`.
pub(crate) const fn reachable_in(reached: HighWaterMarks, elapsed_ms: u64) -> HighWaterMarks {
    let more = elapsed_ms.saturating_mul(COMMANDS_PER_MS_MAX);
    HighWaterMarks {
        sequence: reached.sequence.saturating_add(more),
        revision: reached.revision.saturating_add(more),
    }
}

/// A chain, and its end if it has one.
type ChainWithEnd = (u64, Option<(ChainEnd, RestorePoint)>);

async fn list(store: &Arc<dyn ObjectStore>) -> Result<Vec<ChainWithEnd>, ArchiveError> {
    let mut chains = Vec::new();
    for id in Archive::clusters(Arc::clone(store)).await? {
        chains.push((id, Archive::new(Arc::clone(store), id).end().await?));
    }
    Ok(chains)
}

/// The ids of the chains that a cluster has begun by taking over.
pub(crate) async fn chains_written_by(
    store: &Arc<dyn ObjectStore>,
    cluster_id: u64,
) -> Result<Vec<u64>, ArchiveError> {
    let ends = list(store).await?.into_iter().filter_map(|(_id, end)| Some(end?.0));
    Ok(ends.filter(|end| end.successor == cluster_id).map(|end| next_id(&end)).collect())
}

/// The ids of the chains that have not ended.
pub(crate) async fn open_chains(store: &Arc<dyn ObjectStore>) -> Result<Vec<u64>, ArchiveError> {
    Ok(list(store)
        .await?
        .into_iter()
        .filter(|(_id, end)| end.is_none())
        .map(|(id, _end)| id)
        .collect())
}

impl Archive {
    /// The first chain of each history in `store`: those that continue no other.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub fn first_chains(
        store: Arc<dyn ObjectStore>,
    ) -> BoxFuture<'static, Result<Vec<u64>, ArchiveError>> {
        Box::pin(async move {
            let chains = list(&store).await?;
            let ends = chains.iter().filter_map(|(_id, end)| end.as_ref());
            let later: Vec<u64> = ends.map(|(end, _at)| next_id(end)).collect();
            Ok(chains.iter().map(|(id, _end)| *id).filter(|id| !later.contains(id)).collect())
        })
    }

    /// This chain and all that continue it, the oldest first. The last one may have no object yet.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub fn history(&self) -> BoxFuture<'_, Result<Vec<Self>, ArchiveError>> {
        Box::pin(async move {
            let (mut chains, mut epoch) = (vec![self.clone()], 0);
            // Epochs rise, so ends that name each other do not make a loop.
            while let Some((end, _at)) = chains[chains.len() - 1].end().await?
                && end.successor_epoch > epoch
            {
                epoch = end.successor_epoch;
                chains.push(self.sibling(next_id(&end)));
            }
            Ok(chains)
        })
    }

    /// Follows each END at a point for which `passes` holds. Returns the last chain on that way that
    /// has a base, and the last one of all.
    pub(crate) async fn follow_ends(
        &self,
        passes: impl Fn(&RestorePoint) -> bool,
    ) -> Result<(Self, Self), ArchiveError> {
        let (mut found, mut chain, mut epoch) = (self.clone(), self.clone(), 0);
        while let Some((end, at)) = chain.end().await?
            && end.successor_epoch > epoch
            && passes(&at)
        {
            (chain, epoch) = (self.sibling(next_id(&end)), end.successor_epoch);
            if !chain.usable_bases().await?.is_empty() {
                found = chain.clone();
            }
        }
        Ok((found, chain))
    }

    /// The END of this chain and its point; `None` if the newest segment is not an END, or is
    /// damaged.
    pub(crate) async fn end(&self) -> Result<Option<(ChainEnd, RestorePoint)>, ArchiveError> {
        match self.tail(0).await {
            Ok(tail) => Ok(tail.and_then(|tail| Some((tail.end?, tail.to)))),
            Err(error @ ArchiveError::Store { .. }) => Err(error),
            Err(_damaged) => Ok(None),
        }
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
