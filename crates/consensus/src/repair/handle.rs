//! The handle through which the repair of a running node reaches its files and its cluster.

use std::{io, sync::Arc};

use bytes::Bytes;
use mainstay_kv::ValueReference;
use mainstay_peer::{
    membership::StoredMembership, message::RepairGrantKind, secret::ClusterSecret,
};
use mainstay_replica::{damage::Damage, shared_store::SharedStore};
use mainstay_storage::{NodeRecord, Storage};
use mainstay_world::{BoxFuture, Buggify, Disk};
use tokio::sync::watch;

use crate::{
    error::ReadIndexError,
    integrity::{DamageReporter, loss::LossDetector},
    log::{archive_floor::ArchiveFloor, retention::LogRetention},
    read::ReadQueue,
    repair::{
        grant::{GrantDenial, RepairGrants},
        known_peers,
        mode::RepairMode,
        scrub::{ScrubOptions, ScrubState},
        state::RepairState,
        values::{self, NotFetched},
    },
};

/// A running node, as its repair sees it; cheap to clone.
#[derive(Clone)]
pub struct RepairHandle {
    /// The option `repair`.
    pub mode: RepairMode,
    /// Its log, snapshot and value files.
    pub storage: Storage,
    /// Its store.
    pub store: SharedStore,
    /// The I/O queue that the log does not wait for.
    pub disk: Arc<dyn Disk>,
    /// The record of its directory.
    pub directory: NodeRecord,
    /// What the parts of a repair share.
    pub state: Arc<RepairState>,
    /// Set when the storage or Raft has ended.
    pub failure: watch::Receiver<Option<String>>,
    /// Whether the node is stopping.
    pub leaving: watch::Receiver<bool>,
    /// Shows the steps to a simulation.
    pub buggify: Buggify,
    /// The pace of the scrub.
    pub scrub_options: ScrubOptions,
    /// Its results.
    pub scrub: Arc<ScrubState>,
    pub(crate) reporter: DamageReporter,
    pub(crate) retention: Arc<LogRetention>,
    pub(crate) archive_floor: ArchiveFloor,
    pub(crate) secret: ClusterSecret,
    pub(crate) grants: RepairGrants,
    pub(crate) reads: ReadQueue,
    pub(crate) loss_detector: Arc<LossDetector>,
}

/// The members of the cluster, to wait for changes.
pub struct Members(watch::Receiver<Arc<StoredMembership>>);

impl Members {
    /// Whether `id` is a member now.
    pub fn contains(&mut self, id: u64) -> bool {
        self.0.borrow_and_update().record(id).is_some()
    }

    /// Waits for a change since the last look; false if the node has ended.
    pub async fn changed(&mut self) -> bool {
        self.0.changed().await.is_ok()
    }
}

impl RepairHandle {
    /// Reports damage; for that of the store, a leader first finishes the batches in flight.
    #[must_use]
    pub fn report_damage(&self, damage: Damage) -> BoxFuture<'_, ()> {
        Box::pin(self.reporter.report(damage))
    }

    /// The members.
    #[must_use]
    pub fn members(&self) -> Members {
        Members(self.grants.node.peers.membership.clone())
    }

    /// The number of voters besides this node.
    #[must_use]
    pub fn other_voters(&self) -> usize {
        let peers = &self.grants.node.peers;
        peers.membership.borrow().voter_ids().filter(|id| *id != peers.node_id).count()
    }

    /// The leader, if one is known.
    #[must_use]
    pub fn leader(&self) -> Option<u64> {
        self.grants.node.leadership.borrow().leader
    }

    /// Keeps the addresses of the members in the local history, for a start without a directory.
    #[must_use]
    pub fn remember_peers(&self) -> BoxFuture<'static, ()> {
        Box::pin(known_peers::keep_current(
            Arc::clone(&self.state.history),
            self.grants.node.peers.clone(),
        ))
    }

    /// Returns when the store holds all that was committed before the call, or says why it cannot.
    #[must_use]
    pub fn catch_up(&self) -> BoxFuture<'_, Result<(), ReadIndexError>> {
        Box::pin(self.reads.catch_up(None))
    }

    /// Compares this node's log with that of `leader`, and reports writes that it has lost.
    #[must_use]
    pub fn look_for_lost_writes(&self, leader: u64) -> BoxFuture<'_, ()> {
        Box::pin(self.loss_detector.examine(leader))
    }

    /// Asks the cluster whether this node may leave for a repair.
    #[must_use]
    pub fn acquire_grant(&self, kind: RepairGrantKind) -> BoxFuture<'_, Result<(), GrantDenial>> {
        Box::pin(self.grants.acquire(kind, &self.directory.name))
    }

    /// Lets other members have their turn.
    pub fn release_grant(&self) {
        self.grants.release();
    }

    /// A member's copy of the value of this revision and sub-revision, which fits `reference`.
    #[must_use]
    pub fn fetch_value(
        &self,
        position: (u64, u32),
        reference: ValueReference,
    ) -> BoxFuture<'_, Result<Bytes, NotFetched>> {
        Box::pin(values::fetch(&self.grants.node.peers, position, reference))
    }

    /// Takes a snapshot, and returns the index of its last entry.
    #[must_use]
    pub fn take_snapshot(&self) -> BoxFuture<'_, io::Result<u64>> {
        Box::pin(self.retention.take_snapshot())
    }

    /// The log index from which on a member still needs entries, if one does.
    #[must_use]
    pub fn index_needed_by_members(&self) -> Option<u64> {
        self.retention.needed()
    }

    /// Purges the log up to `index`, whoever needs it.
    #[must_use]
    pub fn purge_log(&self, index: u64) -> BoxFuture<'_, ()> {
        Box::pin(self.retention.purge_now(index))
    }

    /// The log index up to which the archive has the entries; `None` without an archive.
    #[must_use]
    pub fn archived_index(&self) -> Option<u64> {
        self.archive_floor.archived()
    }

    /// Has the entries up to `index` archived without the usual delay.
    pub fn hurry_archive(&self, index: u64) {
        self.archive_floor.hurry(index);
    }

    /// Writes the file of the cluster's secret again from memory.
    #[must_use]
    pub fn rewrite_secret_file(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(self.secret.rewrite_file())
    }

    /// Whether that file differs from memory.
    #[must_use]
    pub fn is_secret_file_damaged(&self) -> BoxFuture<'_, bool> {
        Box::pin(self.secret.is_file_damaged())
    }
}
