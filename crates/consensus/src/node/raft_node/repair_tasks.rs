//! Starts the task that repairs damage.

use std::sync::Arc;

use mainstay_storage::NodeRecord;
use mainstay_world as world;

use crate::{
    log::retention::LogRetention,
    node::raft_node::TaskSpawner,
    peer::handshake::LocalIdentity,
    read::ReadQueue,
    repair::{files::FileRepair, permit::Permits, task::RepairTask},
};

impl TaskSpawner<'_> {
    /// Returns what responds to the requests of peers about repairs.
    pub(super) fn repair(&self, reads: &ReadQueue, retention: &Arc<LogRetention>) -> Permits {
        let permits = Permits {
            peers: self.peers.clone(),
            store: self.store.clone(),
            leadership: self.leadership.clone(),
            leaving: self.signals.leaving.subscribe(),
            state: Arc::clone(&self.signals.repair),
            buggify: self.world.buggify.clone(),
        };
        let LocalIdentity { node_id, cluster_id, epoch, .. } = *self.local_identity;
        let name = self.options.name.clone();
        let files = FileRepair {
            storage: self.storage.clone(),
            store: self.store.clone(),
            retention: Arc::clone(retention),
            archive_floor: self.options.archive_floor.clone(),
            disk: Arc::clone(&self.world.snapshot_disk),
            directory: NodeRecord { node_id, cluster_id, epoch, name, removed: false },
            state: Arc::clone(&self.signals.repair),
        };
        let task = RepairTask {
            mode: self.options.repair,
            files,
            permits: permits.clone(),
            reads: reads.clone(),
            failure: self.signals.storage_failure.subscribe(),
            buggify: self.world.buggify.clone(),
        };
        world::spawn_critical_job("repair", task.run());
        permits
    }
}
