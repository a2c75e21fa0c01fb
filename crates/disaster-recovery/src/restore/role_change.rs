//! The state with which a chain began, for the points before its first base.
//!
//! After a switchover it is the state at the END of the chain before, and after a failover that
//! state with the jump of the revision. A cluster that replaced the primary had a state of its own,
//! which it archived as the chain's initial base. The first segment has the hash of the result.

use mainstay_kv::{Chain, EPOCH_JUMP, HighWaterMarks, Store};
use mainstay_site_roles::chain_after;

use crate::{
    archive::{
        lineage::ChainEnding,
        point::{RestorePoint, StoreFingerprint},
        segment::{ChainEnd, ChainEndKind},
    },
    restore::{RestoreFailure, RestoreTarget, RestoredState, Restorer},
};

impl Restorer<'_> {
    /// The state before the first segment of the chain `at`; `None` if the archive does not have it.
    pub(super) async fn opening(
        &mut self,
        at: usize,
    ) -> Result<Option<RestoredState>, RestoreFailure> {
        let chain = self.history.chain(at).await?;
        // The first chain has no opening.
        let Some(opening) = chain.opening.clone()? else { return Ok(None) };
        let before = self.history.chain(at - 1).await?;
        let ChainEnding::Ended(end, ended_at) = &before.ending else { return Ok(None) };
        let initial = chain.archive.initial();
        let mut state = match initial.bases().await?.pop() {
            Some(name) => {
                let base = initial.base(&name).await?;
                self.state_of(&initial, &base).await?
            }
            None => self.point(at - 1, RestoreTarget::exactly(ended_at)).await?,
        };
        if !open(&mut state.store, before.archive.cluster_id(), end, &opening) {
            return Ok(None);
        }
        let (epoch, comparisons) = (end.successor_epoch, state.comparisons + 1);
        Ok(Some(RestoredState { last: opening.position, epoch, comparisons, ..state }))
    }
}

/// Opens the chain after the `end` of the chain `ended`; returns whether `store` is then at `opening`.
fn open(store: &mut Store, ended: u64, end: &ChainEnd, opening: &RestorePoint) -> bool {
    let Some(wanted) = opening.state else { return false };
    let jump = (end.kind == ChainEndKind::Failover).then(|| HighWaterMarks {
        sequence: opening.sequence.saturating_sub(EPOCH_JUMP),
        revision: wanted.revision.saturating_sub(EPOCH_JUMP),
    });
    // The first primary does not store the id of its pair, which is its own.
    let chain = store.site().chain;
    let chain = if chain.id == 0 { Chain { home: ended, ..chain } } else { chain };
    store.replay_opening(chain_after(chain, end), jump);
    wanted == StoreFingerprint::of(store)
}
