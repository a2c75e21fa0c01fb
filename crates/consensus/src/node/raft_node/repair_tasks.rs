//! Starts the tasks that scrub and repair.

use std::sync::Arc;

use mainstay_peer::handshake::LocalIdentity;
use mainstay_storage::NodeRecord;

use crate::{
    integrity::{DamageReporter, loss::LossDetector},
    log::retention::LogRetention,
    node::raft_node::TaskSpawner,
    read::ReadQueue,
    repair::{RepairHandle, ScrubState, grant::RepairGrants},
};

impl TaskSpawner<'_> {
    pub(super) fn loss_detector(&self) -> Arc<LossDetector> {
        LossDetector::start(
            self.node.peers.node_id,
            Arc::clone(&self.node.peers.links),
            self.node.storage.clone(),
            self.node.store.clone(),
        )
    }

    /// Returns what responds to the requests of peers about repairs, and the results of the scrub.
    pub(super) fn repair(
        &self,
        reads: &ReadQueue,
        retention: &Arc<LogRetention>,
        loss_detector: &Arc<LossDetector>,
        reporter: DamageReporter,
    ) -> (RepairGrants, Arc<ScrubState>) {
        let grants = RepairGrants {
            node: self.node.clone(),
            leaving: self.signals.leaving.subscribe(),
            state: Arc::clone(&self.signals.repair),
        };
        let (scrub, requests) = ScrubState::new();
        let scrub = Arc::new(scrub);
        let LocalIdentity { node_id, cluster_id, epoch, .. } = *self.local_identity;
        let name = self.options.name.clone();
        let handle = RepairHandle {
            storage: self.node.storage.clone(),
            store: self.node.store.clone(),
            retention: Arc::clone(retention),
            archive_floor: self.options.archive_floor.clone(),
            disk: Arc::clone(&self.world.snapshot_disk),
            directory: NodeRecord { node_id, cluster_id, epoch, name, removed: false },
            secret: self.local_identity.secret.clone(),
            state: Arc::clone(&self.signals.repair),
            mode: self.options.repair,
            leaving: grants.leaving.clone(),
            grants: grants.clone(),
            scrub_options: self.options.scrub,
            scrub: Arc::clone(&scrub),
            reporter,
            reads: reads.clone(),
            loss_detector: Arc::clone(loss_detector),
            failure: self.signals.storage_failure.subscribe(),
            buggify: self.world.buggify.clone(),
        };
        if let Some(start) = self.options.repair_tasks {
            start(handle, requests);
        }
        (grants, scrub)
    }
}
