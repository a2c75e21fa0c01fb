//! The parts of a running node that most of its tasks need.

use std::{sync::Arc, time::Duration};

use mainstay_leadership::LastEntry;
use mainstay_peer::{
    link::peers::Peers,
    membership::StoredMembership,
    timeouts::{STALL_BUDGET_MIN, Timeouts},
};
use mainstay_replica::shared_store::SharedStore;
use mainstay_storage::Storage;
use mainstay_world::Buggify;
use openraft::async_runtime::WatchReceiver as _;
use tokio::sync::watch;

use crate::{apply::RaftHandle, raft::type_config::LogId, status::known_leader::KnownLeader};

/// A node that is in a cluster; cheap to clone.
#[derive(Clone)]
pub(crate) struct NodeContext {
    pub(crate) raft: RaftHandle,
    pub(crate) storage: Storage,
    pub(crate) store: SharedStore,
    pub(crate) peers: Peers,
    /// Each clone has its own record of the changes that it has seen.
    pub(crate) leadership: watch::Receiver<KnownLeader>,
    pub(crate) buggify: Buggify,
}

impl NodeContext {
    /// For how long a sync may stay unfinished before a disk with these `timeouts` counts as
    /// stalled. It grows with the recent sync times of this node.
    pub(crate) fn stall_budget(&self, timeouts: Timeouts) -> Duration {
        timeouts.stall_budget(self.storage.sync_stats().recent_p99)
    }

    /// Whether a sync that has been unfinished for `age` has used up half of the stall budget of a
    /// disk with these `timeouts`.
    pub(crate) fn is_stalled(&self, age: Duration, timeouts: impl FnOnce() -> Timeouts) -> bool {
        // The minimum comes first, since the budget itself is costly to compute.
        age >= STALL_BUDGET_MIN / 2 && age >= self.stall_budget(timeouts()) / 2
    }

    /// The members, as far as this node knows. The returned value holds no lock.
    pub(crate) fn membership(&self) -> Arc<StoredMembership> {
        Arc::clone(&self.peers.membership.borrow())
    }

    /// The index of the last entry that this node's store has applied.
    pub(crate) fn applied_index(&self) -> u64 {
        *self.store.applied_index().borrow()
    }

    /// The index of the last entry that this node knows to be committed; 0 if there is none.
    pub(crate) fn committed_index(&self) -> u64 {
        self.raft.data_metrics().borrow_watched().cluster_committed.map_or(0, |last| last.index)
    }

    /// The last entry of this node's log, synced or not.
    pub(crate) fn last_entry(&self) -> LastEntry {
        self.raft.data_metrics().borrow_watched().last_log.map(last_entry).unwrap_or_default()
    }

    /// The number of entries in this leader's log that the member `id` has not acknowledged.
    pub(crate) fn behind(&self, id: u64) -> u64 {
        // The log begins at index 0, so a member that has acknowledged nothing lacks one more.
        let acknowledged = self.matched(id).map_or(0, |index| index + 1);
        (self.last_entry().index + 1).saturating_sub(acknowledged)
    }

    /// Whether a write or sync has failed. The node then neither votes nor appends until it
    /// restarts.
    pub(crate) fn has_failed_storage(&self) -> bool {
        self.storage.failure().borrow().is_some()
    }

    /// The index of the last entry that the member `id` has acknowledged to this leader.
    pub(crate) fn matched(&self, id: u64) -> Option<u64> {
        self.matched_entry(id).map(|entry| entry.index)
    }

    /// The last entry that the member `id` has acknowledged to this leader. `None` if it has
    /// acknowledged none, or this node does not lead.
    pub(crate) fn matched_entry(&self, id: u64) -> Option<LastEntry> {
        self.raft.data_metrics().borrow_watched().replication.as_ref()?.get(&id)?.map(last_entry)
    }

    /// The time since a quorum last acknowledged this leader, if that is too long for it to lead.
    pub(crate) fn overdue_quorum(&self) -> Option<Duration> {
        let acked = self.raft.data_metrics().borrow_watched().last_quorum_acked?;
        Some(acked.0.elapsed()).filter(|age| *age >= self.peers.timeouts().leader_progress())
    }
}

fn last_entry(id: LogId) -> LastEntry {
    LastEntry { term: id.leader_id.term, index: id.index }
}

/// What the periodic tasks of consensus wait for while they have nothing to do.
pub(crate) struct ClusterChanges {
    leadership: watch::Receiver<KnownLeader>,
    membership: watch::Receiver<Arc<StoredMembership>>,
    applied: watch::Receiver<u64>,
    peers: watch::Receiver<()>,
}

impl ClusterChanges {
    pub(crate) fn of(node: &NodeContext) -> Self {
        Self {
            leadership: node.leadership.clone(),
            membership: node.peers.membership.clone(),
            applied: node.store.applied_index(),
            peers: node.peers.links.peer_changes(),
        }
    }

    /// Returns when the leader, the members or the store have changed since the last return, or a
    /// peer has started or come back.
    pub(crate) async fn next(&mut self) {
        tokio::select! {
            biased;
            Ok(()) = self.leadership.changed() => {}
            Ok(()) = self.membership.changed() => {}
            Ok(()) = self.applied.changed() => {}
            Ok(()) = self.peers.changed() => {}
            else => std::future::pending().await,
        }
    }
}
