//! What a node that is in a cluster offers to its repair.

use std::{io, sync::Arc};

use mainstay_peer::{connection::handshake::LocalIdentity, link::peers::Peers};
use mainstay_replica::{damage::Damage, shared_store::SharedStore};
use mainstay_storage::Storage;
use mainstay_world::{self as world, BoxFuture};
use tokio::sync::watch;

use crate::{
    error::ReadIndexError,
    node::{LocalNode, raft_node::RaftNode},
    raft::append_guard::AppendGuard,
    retention::archive_floor::ArchiveFloor,
};

/// The parts of a node on which Raft runs; cheap to clone.
#[derive(Clone)]
pub struct ClusterMember {
    /// Its log, snapshot and value files.
    pub storage: Storage,
    /// Its store.
    pub store: SharedStore,
    /// The members, and the links to them.
    pub peers: Peers,
    /// Its ids, and the secret of its cluster.
    pub identity: Arc<LocalIdentity>,
    /// Checks what leaders send.
    pub append_guard: Arc<AppendGuard>,
    /// What the archive needs of the log.
    pub archive_floor: ArchiveFloor,
    /// Set when the storage or Raft has ended.
    pub failure: watch::Receiver<Option<String>>,
    /// Whether the node is stopping.
    pub leaving: watch::Receiver<bool>,
    running: Arc<RaftNode>,
}

impl LocalNode {
    /// Waits until Raft runs on this node, and returns handles to its storage, store and peers for
    /// the task that detects and repairs damaged data.
    pub fn member(&self) -> BoxFuture<'_, ClusterMember> {
        Box::pin(async move {
            let core = &self.cluster.core;
            let running = core.wait_until_running().await;
            ClusterMember {
                storage: running.storage.clone(),
                store: running.store.clone(),
                peers: running.peers.clone(),
                identity: core.local_identity(),
                append_guard: Arc::clone(&running.append_guard),
                archive_floor: core.options.archive_floor.clone(),
                failure: core.signals.storage_failure.subscribe(),
                leaving: core.signals.leaving.subscribe(),
                running,
            }
        })
    }
}

impl ClusterMember {
    /// The leader, if one is known.
    pub fn leader(&self) -> Option<u64> {
        self.running.leadership.borrow().leader
    }

    /// The term in which this node leads, if it does.
    pub fn leading_term(&self) -> Option<u64> {
        let leadership = *self.running.leadership.borrow();
        leadership.leads.then_some(leadership.term)
    }

    /// Whether a quorum confirms in time that it still follows this node.
    pub fn confirm_leadership(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let limit = self.peers.timeouts().confirmation();
            matches!(world::timeout(limit, self.running.reads.index()).await, Ok(Some(_)))
        })
    }

    /// Returns when the store holds all that was committed before the call, or says why it cannot.
    pub fn catch_up(&self) -> BoxFuture<'_, Result<(), ReadIndexError>> {
        Box::pin(self.running.reads.catch_up(None))
    }

    /// Records that data of this node is damaged.
    ///
    /// If the damage affects the store, a leader first pauses new proposals and waits a limited
    /// time for those in flight. A store that is marked as damaged returns no outcomes, so their
    /// clients would not learn whether the writes took effect.
    pub fn report_damage(&self, damage: Damage) -> BoxFuture<'static, ()> {
        let running = Arc::clone(&self.running);
        Box::pin(async move {
            let _proposals_paused = if damage.affects_store() {
                let limit = running.peers.timeouts().catch_up();
                world::timeout(limit, running.proposals.hold()).await.ok()
            } else {
                None
            };
            running.store.damage().report(damage);
        })
    }

    /// Takes a snapshot, and returns the index of its last entry.
    pub fn take_snapshot(&self) -> BoxFuture<'_, io::Result<u64>> {
        Box::pin(self.running.retention.take_snapshot())
    }

    /// The log index from which on a member still needs entries, if one does.
    pub fn index_needed_by_members(&self) -> Option<u64> {
        self.running.retention.matched_by_responding_members()
    }

    /// Purges the log up to `index`, whoever needs it.
    pub fn purge_log(&self, index: u64) -> BoxFuture<'_, ()> {
        Box::pin(self.running.retention.purge_now(index))
    }
}
