//! The parts of a running node that most of its tasks need.

use std::time::Duration;

use mainstay_peer::{peers::Peers, timeouts::Timeouts};
use mainstay_replica::shared_store::SharedStore;
use mainstay_storage::Storage;
use mainstay_world::Buggify;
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
}
