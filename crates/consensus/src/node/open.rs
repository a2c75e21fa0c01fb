//! The two steps of a start: opening the data directory, and starting Raft on it.
//!
//! Neither repairs anything. A step that fails has closed its files, so that a repair can follow.

use std::{sync::Arc, time::Duration};

use mainstay_kv::Store;
use mainstay_peer::server::PeerServer;
use mainstay_replica::damage::DamageReports;
use mainstay_storage::{Marker, Storage};
use mainstay_world::{self as world, BoxFuture, Listener, World};
use tokio::sync::mpsc;

use crate::{
    error::StartError,
    members::relocation,
    network::repair_queue::{RepairInput, RepairQueue},
    node::{
        LocalNode, bootstrap, member_record,
        options::Options,
        other_clusters,
        state::{NodeState, OpenedStorage},
    },
};

/// The time limit for closing a storage on which Raft could not start.
const CLOSE_DEADLINE: Duration = Duration::from_secs(60);

/// A node whose files have passed their checks, and on which Raft does not run yet.
pub struct OpenedNode {
    core: Arc<NodeState>,
    repair_inputs: mpsc::Receiver<RepairInput>,
    /// `None` if the directory is in no cluster.
    pub storage: Option<Storage>,
    /// Whether the log ended in a torn write, which was cut.
    pub had_torn_tail: bool,
}

impl OpenedNode {
    /// Reads the data directory, or creates the record of the node's identity in a new one. If the
    /// node is in a cluster, this also:
    /// - checks that the configured peers are not in another cluster,
    /// - loads the peer addresses that an operator has changed,
    /// - opens the storage.
    ///
    /// Call it inside the node's [`world::Scope`].
    ///
    /// # Errors
    /// [`StartError`]: the directory is another node's or damaged, or its disk fails.
    pub fn open(options: Options, world: World) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let (repair, repair_inputs) = RepairQueue::new();
            let core = NodeState::open(options, world, repair).await?;
            core.store.agreement().copy.open(&core.world.log_disk).await;
            if !core.is_in_cluster() {
                // The storage is opened when the node enters a cluster. Until then there is no log
                // that could end in a partly written entry (a torn tail).
                return Ok(Self { core, repair_inputs, storage: None, had_torn_tail: false });
            }
            // A directory that cannot be listed fails when its storage is opened.
            if Marker::Superseded.is_set(&core.world.log_disk).await.unwrap_or(false) {
                return Err(StartError::Superseded);
            }
            other_clusters::check_at_start(&core).await?;
            let own = core.local_identity();
            let loaded = relocation::load(&core.world, &own, &core.options.peer_address).await;
            loaded.map_err(|refusal| StartError::Preparation(Box::new(refusal)))?;
            let OpenedStorage { storage, had_torn_tail } = core.open_storage().await?;
            Ok(Self { core, repair_inputs, storage: Some(storage), had_torn_tail })
        })
    }

    /// The known damage of the node, to which an earlier run may have something to add.
    pub fn damage(&self) -> &DamageReports {
        self.core.store.damage()
    }

    /// Replays the entries that are known to be committed, and starts all tasks. Returns the node
    /// and the input queue of its repair task, which receives the peers' requests about damaged
    /// data. If the caller has just written the snapshot with
    /// [`Founding::write`](crate::Founding::write), it can pass that state as `store`, so that the
    /// snapshot need not be read back.
    ///
    /// The bootstrap of a new cluster goes on in the background: see
    /// [`Status::cluster_id`](crate::Status::cluster_id) and
    /// [`Status::unavailable_reason`](crate::Status::unavailable_reason).
    ///
    /// # Errors
    /// [`StartError`]: the snapshot or an entry cannot be applied.
    pub fn start(
        self,
        mut peer_listener: Box<dyn Listener>,
        store: Option<Box<Store>>,
    ) -> BoxFuture<'static, Result<(LocalNode, mpsc::Receiver<RepairInput>), StartError>> {
        let Self { core, repair_inputs, storage, .. } = self;
        Box::pin(async move {
            assert_eq!(
                storage.is_some(),
                core.is_in_cluster(),
                "a node has a storage exactly if it is in a cluster"
            );
            core.store.preload(store);
            if let Some(storage) = storage
                && let Err(error) = core.start_raft_on(storage.clone()).await
            {
                // If closing the storage hangs, that disk failure is reported instead of `error`.
                let closed = world::timeout(CLOSE_DEADLINE, storage.close()).await;
                if closed.is_err() {
                    return Err(StartError::DirectoryWrite(std::io::ErrorKind::TimedOut.into()));
                }
                return Err(error);
            }
            let server = PeerServer::new(Arc::clone(&core), Arc::clone(&core.in_flight));
            world::spawn_critical("peer-listener", async move {
                // `accept` never returns, so its result has no variants.
                match server.accept(peer_listener.as_mut()).await {}
            });
            let Options { bootstrap: mode, name, .. } = &core.options;
            // A founder is one of the nodes that are configured to create the cluster together.
            if mode.is_founder(name) && !core.is_initialised().await {
                let founding = bootstrap::run(Arc::clone(&core), mode.founders().to_vec());
                world::spawn_critical_job("bootstrap", founding);
            }
            let node = LocalNode::new(core);
            world::spawn_critical_job(
                "member-record",
                member_record::keep_current(node.cluster.clone()),
            );
            Ok((node, repair_inputs))
        })
    }
}

impl LocalNode {
    /// Opens the data directory and starts a node that repairs nothing.
    ///
    /// # Errors
    /// As [`OpenedNode::open`] and [`OpenedNode::start`].
    pub fn start(
        options: Options,
        world: World,
        peer_listener: Box<dyn Listener>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let opened = OpenedNode::open(options, world).await?;
            let (node, _repair_inputs) = opened.start(peer_listener, None).await?;
            Ok(node)
        })
    }
}
