//! What a node knows about the soundness of its state, and its verification on request.

use std::collections::BTreeMap;

use mainstay_replica::{
    agreement::{Confirmation, MemberIntegrity, UntrustedState},
    damage::Damage,
};
use mainstay_world::BoxFuture;

use crate::{error::RequestRejection, node::Consensus};

/// What a node knows about the soundness of its state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IntegrityStatus {
    /// Its unrepaired damage, oldest first.
    pub damage: Vec<Damage>,
    /// The newest state that a majority has, too; `None` if no other voter has confirmed any.
    pub confirmed: Option<Confirmation>,
    /// The sequence at which the voters differ without a majority, while writes are refused.
    pub disputed_sequence: Option<u64>,
    /// The members that respond and have reported damage or a dispute, this node included.
    pub members: BTreeMap<u64, MemberIntegrity>,
}

impl Consensus {
    /// Whether this node's store may serve; cheap enough for every request.
    ///
    /// # Errors
    /// [`RequestRejection::Damaged`].
    pub fn check_store(&self) -> Result<(), RequestRejection> {
        self.damage().of_store().map_or(Ok(()), |damage| Err(RequestRejection::Damaged(damage)))
    }

    /// As [`Self::check_store`], for a read that does not wait for the leader: an empty store would
    /// say that no key exists.
    ///
    /// # Errors
    /// [`RequestRejection::Damaged`] or [`RequestRejection::NoData`].
    pub fn check_local_read(&self) -> Result<(), RequestRejection> {
        self.check_store()?;
        self.core.store.has_cluster_data().then_some(()).ok_or(RequestRejection::NoData)
    }

    /// Returns when the state after the entry `index` may be passed on: another voter has the same
    /// hash there or later, or none responds that could tell.
    ///
    /// # Errors
    /// [`UntrustedState`].
    pub fn confirm_state(&self, index: u64) -> BoxFuture<'_, Result<(), UntrustedState>> {
        Box::pin(self.core.store.confirm(index))
    }

    /// The known damage, and the results of the comparison.
    #[must_use]
    pub fn integrity(&self) -> IntegrityStatus {
        let mut status = IntegrityStatus { damage: self.damage().all(), ..Default::default() };
        let Some(running) = self.core.running() else { return status };
        let agreement = running.store.agreement();
        let state = agreement.state.borrow().clone();
        let own = (running.peers.node_id, agreement.own_integrity(self.damage()));
        let others =
            state.members.into_iter().filter(|(id, _)| running.peers.links.is_healthy(*id));
        let members = others.chain([own]);
        status.members = members.filter(|(_id, it)| *it != MemberIntegrity::default()).collect();
        (status.confirmed, status.disputed_sequence) = (state.confirmed, state.disputed_sequence);
        status
    }

    /// Verifies the store in memory now, at full speed; returns its logical bytes.
    ///
    /// # Errors
    /// The [`Damage`], which is also reported.
    pub fn verify_memory(&self) -> BoxFuture<'_, Result<u64, Damage>> {
        Box::pin(self.core.store.verify_memory())
    }

    /// Whether this node or its leader refuses writes because no majority agrees.
    pub(super) fn is_disputed(&self) -> bool {
        let agreement = self.core.store.agreement();
        let leader = self.core.signals.leadership.borrow().leader;
        agreement.is_disputed() || leader.is_some_and(|leader| agreement.is_disputed_at(leader))
    }
}
