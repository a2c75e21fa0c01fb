//! The parts of a running node that most of its tasks need.

use std::{sync::Arc, time::Duration};

use mainstay_peer::{
    membership::StoredMembership,
    peers::Peers,
    timeouts::{STALL_BUDGET_MIN, Timeouts},
};
use mainstay_replica::shared_store::SharedStore;
use mainstay_storage::Storage;
use mainstay_world::Buggify;
use openraft::async_runtime::WatchReceiver as _;
use tokio::sync::watch;

use crate::{apply::RaftHandle, leader::KnownLeader};

/// A node that is in a cluster; cheap to clone.
#[derive(Clone)]
pub(crate) struct NodeHandle {
    pub(crate) raft: RaftHandle,
    pub(crate) storage: Storage,
    pub(crate) store: SharedStore,
    pub(crate) peers: Peers,
    /// Each clone has its own record of the changes that it has seen.
    pub(crate) leadership: watch::Receiver<KnownLeader>,
    pub(crate) buggify: Buggify,
}

impl NodeHandle {
    /// The age of an unfinished sync from which on a disk with these `timeouts` counts as stalled.
    pub(crate) fn stall_budget(&self, timeouts: Timeouts) -> Duration {
        timeouts.stall_budget(self.storage.sync_stats().recent_p99)
    }

    /// Whether a sync of this age has taken half of that budget.
    pub(crate) fn is_stalled(&self, age: Duration, timeouts: impl FnOnce() -> Timeouts) -> bool {
        // The minimum comes first, since the budget itself is costly to compute.
        age >= STALL_BUDGET_MIN / 2 && age >= self.stall_budget(timeouts()) / 2
    }

    /// The last entry of this node's log, synced or not; 0 if it is empty.
    pub(crate) fn log_end(&self) -> u64 {
        self.last_entry().1
    }

    /// The term and the index of that entry; zeros if there is none.
    pub(crate) fn last_entry(&self) -> (u64, u64) {
        let last = self.raft.data_metrics().borrow_watched().last_log;
        last.map_or((0, 0), |last| (last.leader_id.term, last.index))
    }

    /// The number of entries of this leader's log that a member may lack.
    pub(crate) fn behind(&self, id: u64) -> u64 {
        // The log begins at index 0, so a member that has acknowledged nothing lacks one more.
        let acknowledged = self.matched(id).map_or(0, |index| index + 1);
        (self.log_end() + 1).saturating_sub(acknowledged)
    }

    pub(crate) fn has_failed_storage(&self) -> bool {
        self.storage.failure().borrow().is_some()
    }

    /// The last entry that a member has acknowledged to this node as its leader.
    pub(crate) fn matched(&self, id: u64) -> Option<u64> {
        self.matched_entry(id).map(|(_term, index)| index)
    }

    /// The term and the index of that entry.
    pub(crate) fn matched_entry(&self, id: u64) -> Option<(u64, u64)> {
        let metrics = self.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.as_ref()?.get(&id)?.as_ref()?;
        Some((matched.leader_id.term, matched.index))
    }

    /// The time since a quorum last acknowledged this leader, if that is too long for it to lead.
    pub(crate) fn overdue_quorum(&self) -> Option<Duration> {
        let acked = self.raft.data_metrics().borrow_watched().last_quorum_acked?;
        Some(acked.0.elapsed()).filter(|age| *age >= self.peers.timeouts().leader_progress())
    }
}

/// What the periodic tasks of consensus wait for while they have nothing to do.
pub(crate) struct ClusterChanges {
    leadership: watch::Receiver<KnownLeader>,
    membership: watch::Receiver<Arc<StoredMembership>>,
    applied: watch::Receiver<u64>,
    peers: watch::Receiver<()>,
}

impl ClusterChanges {
    pub(crate) fn of(node: &NodeHandle) -> Self {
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
