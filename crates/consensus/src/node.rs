//! A node's part in its cluster, and the three handles through which other crates use it.
//!
//! | handle | for |
//! |---|---|
//! | [`Log`] | proposing writes, preparing linearizable reads, and the node's files |
//! | [`Replica`] | reading and following this node's store |
//! | [`Cluster`] | the members, the leader and the status |
//!
//! [`open`] starts a node and returns a [`LocalNode`], which has the handles and controls joining and
//! stopping. [`state`] is what a node has from its start, [`raft_node`] what it has once it is in a
//! cluster, and [`member`] the part of that which its repair gets. [`bootstrap`] creates a cluster,
//! [`other_clusters`] looks for one beside it, [`peer_server`] serves peers,
//! and [`shutdown`] stops gracefully.

mod availability;
mod bootstrap;
pub(crate) mod claim;
pub(crate) mod cluster;
pub(crate) mod log;
pub(crate) mod member;
mod member_record;
pub(crate) mod open;
pub(crate) mod options;
mod other_clusters;
mod peer_server;
mod raft_node;
pub(crate) mod replica;
mod shutdown;
mod signals;
mod state;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use mainstay_peer::{
    connection::handshake::LocalIdentity, member_record::MemberRecord, message::ClusterAssignment,
};
use mainstay_world::{self as world, BoxFuture};
use tokio::sync::watch;
use tracing::warn;

use self::{cluster::Cluster, log::Log, replica::Replica, state::NodeState};
use crate::error::{EnterError, StartError};

/// The time limit for openraft's shutdown. On a full disk openraft waits for a write, which is given
/// up only when the storage shuts down.
const RAFT_SHUTDOWN_DEADLINE: Duration = Duration::from_secs(5);

/// How long a restored node waits for its log to be applied before it looks for other clusters.
const REPLAY_WAIT_MAX: Duration = Duration::from_secs(2);

/// A started node; cheap to clone.
///
/// Its own methods are for the code that runs the node: they join a cluster and stop. All other code
/// takes only the handles that it needs.
#[derive(Clone)]
pub struct LocalNode {
    /// Its part in the replicated log.
    pub log: Log,
    /// Its copy of the store.
    pub replica: Replica,
    /// Its view of the members and the leader.
    pub cluster: Cluster,
}

impl LocalNode {
    fn new(core: Arc<NodeState>) -> Self {
        let replica = Replica { store: core.store.clone() };
        let log = Log { core: Arc::clone(&core), replica: replica.clone() };
        Self { log, replica, cluster: Cluster { core } }
    }

    /// The ids, versions and secret with which this node introduces itself to peers.
    #[must_use]
    pub fn local_identity(&self) -> Arc<LocalIdentity> {
        self.cluster.core.local_identity()
    }

    /// The records of all members, by id. Unlike [`Cluster::status`], this judges nobody's health, and
    /// so reads no clock.
    #[must_use]
    pub fn member_records(&self) -> BTreeMap<u64, MemberRecord> {
        let membership = self.cluster.core.signals.membership.borrow();
        membership.records().map(|(id, record)| (*id, record.clone())).collect()
    }

    /// The number of voters. During a change of voters, both the old and the new ones count.
    #[must_use]
    pub fn voter_count(&self) -> usize {
        self.cluster.core.signals.membership.borrow().voter_ids().count()
    }

    /// Stores in the data directory which cluster this node is in, and starts taking part; does
    /// nothing when it is in that cluster already. `epoch` is the cluster's generation, which a
    /// recovery, a failover or a switchover raises.
    ///
    /// # Errors
    /// [`EnterError`]: the directory is in another cluster, or its disk fails.
    pub fn enter_cluster(
        &self,
        cluster_id: u64,
        epoch: u64,
    ) -> BoxFuture<'_, Result<(), EnterError>> {
        Box::pin(async move {
            let notice = ClusterAssignment { cluster_id, epoch, founders: BTreeMap::new() };
            self.cluster.core.enter(&notice).await
        })
    }

    /// Sets the reason why this node cannot take part, which
    /// [`Status::unavailable_reason`](crate::Status::unavailable_reason) then shows.
    pub fn set_unavailable_reason(&self, text: &str) {
        if self.cluster.core.running().is_none() {
            self.cluster.core.set_unavailable_reason(text);
        }
    }

    /// Holds the client URLs of the other founders once this node has found that their cluster exists
    /// without it. That happens to a founder whose data directory was lost; it must then join.
    #[must_use]
    pub fn excluded_from_bootstrap(&self) -> watch::Receiver<Option<Vec<String>>> {
        self.cluster.core.signals.excluded_from_bootstrap.subscribe()
    }

    /// For a restored cluster that no node has joined: checks once, before it serves clients, that no
    /// other cluster takes writes at the addresses of its bootstrap list.
    ///
    /// # Errors
    /// [`StartError::GaveWay`].
    pub fn check_other_clusters(&self) -> BoxFuture<'_, Result<(), StartError>> {
        Box::pin(async move {
            let core = &self.cluster.core;
            // Whether it has writes is known only when its log is applied. If that takes long, it has many.
            let deadline = world::Instant::now() + REPLAY_WAIT_MAX;
            let is_lone =
                world::timeout(REPLAY_WAIT_MAX, other_clusters::is_lone_among_peers(core));
            if is_lone.await.unwrap_or(false) && self.log.read_index(deadline).await.is_ok() {
                other_clusters::give_way_if_due(core).await?;
            }
            Ok(())
        })
    }

    /// Repeats that check while the node serves clients, and returns when it fails.
    pub fn watch_other_clusters(&self) -> BoxFuture<'_, StartError> {
        Box::pin(other_clusters::watch(&self.cluster.core))
    }

    /// Becomes true when the cluster has removed this node.
    #[must_use]
    pub fn removal(&self) -> watch::Receiver<bool> {
        self.cluster.core.signals.removal.subscribe()
    }

    /// Transfers leadership if this node has it, and accepts none from now on. This is the first step
    /// of a planned stop. Proposals and reads that wait here are finished with the next leader.
    pub fn step_down(&self) -> BoxFuture<'_, ()> {
        Box::pin(shutdown::step_down(&self.cluster.core))
    }

    /// Steps down, refuses new proposals, waits until no peer depends on this node, then stops
    /// consensus and closes the storage. Proposals that still wait end with an unknown outcome.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.step_down().await;
            self.cluster.core.signals.stopping.send_replace(true);
            if let Some(running) = self.cluster.core.running() {
                shutdown::drain_peers(&self.cluster.core, &running).await;
                running.elections.flush_reported();
                match world::timeout(RAFT_SHUTDOWN_DEADLINE, running.raft.shutdown()).await {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) => warn!(%error, "consensus did not shut down cleanly"),
                    Err(_elapsed) => warn!("consensus waits for the disk, and is not waited for"),
                }
                running.storage.shutdown().await;
            }
        })
    }
}
