//! Finds damage in a running node, and reports it to [`damage`](crate::damage); repairs nothing.
//!
//! [`comparison`] compares the state hash with the other members, by the rules of [`verdict`].
//! [`scrub`] reads memory and files again.

pub(crate) mod comparison;
pub(crate) mod scrub;
mod verdict;

use std::time::Duration;

use mainstay_storage::{Storage, StorageFailure};
use mainstay_world as world;

use crate::{
    apply::SharedStore,
    damage::{Damage, FileDamage},
    propose::batcher::ProposalQueue,
};

/// How long a leader lets the batches in flight finish before it declares its store damaged.
const DRAIN_DEADLINE: Duration = Duration::from_millis(250);

/// The state that is verified, and the way to report its damage.
#[derive(Clone)]
pub(crate) struct DamageReporter {
    pub(crate) store: SharedStore,
    pub(crate) storage: Storage,
    pub(crate) proposals: ProposalQueue,
}

impl DamageReporter {
    /// Reports damage. A damaged store gives no outcomes, so a leader first stops proposing and
    /// finishes its batches: otherwise clients of sound nodes would be left with unknown outcomes.
    async fn report(&self, damage: Damage) {
        let _held = if damage.affects_store() {
            world::timeout(DRAIN_DEADLINE, self.proposals.hold()).await.ok()
        } else {
            None
        };
        self.store.damage().report(damage);
    }

    /// Reports the damage that ordinary reads meet: replication, downloads and the archive.
    async fn follow_reads(&self) {
        let (mut failure, mut snapshots) = (self.storage.failure(), self.storage.snapshot_damage());
        let reports = self.store.damage();
        loop {
            if let Some(StorageFailure::Damaged { file, offset, .. }) = failure.borrow().clone() {
                reports.report(Damage::Log(FileDamage { file, offset }));
            }
            let newest = self.storage.snapshot().map(|info| info.file_name);
            if let Some((file, offset)) = snapshots.borrow().clone()
                && newest.as_ref() == Some(&file)
            {
                reports.report(Damage::Snapshot(FileDamage { file, offset }));
            }
            tokio::select! {
                biased;
                changed = failure.changed() => if changed.is_err() { return },
                changed = snapshots.changed() => if changed.is_err() { return },
            }
        }
    }
}
