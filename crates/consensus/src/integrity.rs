//! Finds damage in a running node, and reports it to [`damage`](mainstay_replica::damage); repairs nothing.
//!
//! [`comparison`] compares the state hash with the other members, by the rules of [`verdict`].
//! [`loss`] compares the log with the leader's. The scrub, which asks no peer, is in `mainstay_repair`.

pub(crate) mod comparison;
pub(crate) mod loss;
mod verdict;

use mainstay_peer::timeouts::SharedTimeouts;
use mainstay_replica::{damage::Damage, shared_store::SharedStore};
use mainstay_storage::Storage;
use mainstay_world as world;

use crate::propose::batcher::ProposalQueue;

/// The state that is verified, and the way to report its damage.
#[derive(Clone)]
pub(crate) struct DamageReporter {
    pub(crate) store: SharedStore,
    pub(crate) storage: Storage,
    pub(crate) proposals: ProposalQueue,
    pub(crate) timeouts: SharedTimeouts,
}

impl DamageReporter {
    /// Reports damage. A damaged store gives no outcomes, so a leader first stops proposing and
    /// finishes its batches: otherwise clients of sound nodes would be left with unknown outcomes.
    pub(crate) async fn report(&self, damage: Damage) {
        let _held = if damage.affects_store() {
            world::timeout(self.timeouts.get().catch_up(), self.proposals.hold()).await.ok()
        } else {
            None
        };
        self.store.damage().report(damage);
    }
}
