//! [`Consensus`], the handle through which the other crates use a node's part in its cluster.
//!
//! Its methods are here and in [`propose`], [`admin`], [`status`], [`site`], [`integrity`] and
//! [`applied_log`].
//! [`open`] starts a node. [`state`] is what a node has from its start, [`raft_node`] what it has once
//! it is in a cluster, and [`member`] the part of that which its repair gets. [`bootstrap`] creates a
//! cluster, [`peer_server`] serves peers, [`shutdown`] stops gracefully.

mod admin;
pub(crate) mod applied_log;
mod bootstrap;
pub(crate) mod claim;
pub(crate) mod integrity;
pub(crate) mod member;
mod member_record;
pub(crate) mod open;
pub(crate) mod options;
mod peer_server;
mod placement;
mod propose;
mod raft_node;
mod shutdown;
mod signals;
mod site;
mod state;
mod status;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use mainstay_kv::{Settings, Store};
use mainstay_peer::{
    handshake::LocalIdentity, member_record::MemberRecord, message::ClusterAssignment,
};
use mainstay_replica::{
    damage::DamageReports,
    feed::FeedSubscription,
    memory_limit::MemoryLimit,
    pinned_history::PinnedKeyHistory,
    revision_authors::RevisionAuthor,
    shared_store::AppliedPosition,
    value_cache::rewrite_garbage,
    values::snapshots::{MemorySnapshot, own_snapshot_bytes},
    versions::Versions,
};
use mainstay_storage::{LogPosition, Storage};
use mainstay_world::{self as world, BoxFuture, Instant, Listener, World};
use tokio::sync::watch;
use tracing::warn;

use self::{open::OpenedNode, options::Options, state::NodeState};
use crate::{
    error::{EnterError, ReadIndexError, RequestRejection, StartError},
    leader::KnownLeader,
    propose::format_upgrade::{BlockedFormatUpgrade, OtherSiteFormat, format_of_members},
};

/// The pause before a proposal without a leader is tried again, unless the leader changes sooner.
const PAUSE: Duration = Duration::from_millis(25);

/// How often a request to free value files copies and takes a snapshot; each round makes room for
/// the next.
const RECLAIM_ROUNDS_MAX: usize = 8;

/// The time limit for openraft's end. On a full disk it waits for a write that only the end of the
/// storage gives up.
const RAFT_SHUTDOWN_DEADLINE: Duration = Duration::from_secs(5);

/// The time limit for querying the disk's free space.
const FREE_BYTES_DEADLINE: Duration = Duration::from_secs(1);

/// A node's part in its cluster; cheap to clone.
#[derive(Clone)]
pub struct Consensus {
    core: Arc<NodeState>,
    counters: Arc<RequestCounters>,
}

#[derive(Default)]
struct RequestCounters {
    pending: AtomicU64,
    failed: AtomicU64,
    committed: AtomicU64,
    read_indexes_failed: AtomicU64,
}

impl Consensus {
    /// Starts a node that repairs nothing: both steps of [`OpenedNode`] in one.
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
            let (consensus, _repair_inputs) = opened.start(peer_listener, None).await?;
            Ok(consensus)
        })
    }

    /// How this node introduces itself to peers.
    #[must_use]
    pub fn local_identity(&self) -> Arc<LocalIdentity> {
        self.core.local_identity()
    }

    /// The damage that this node has found in its own state and not repaired yet.
    #[must_use]
    pub fn damage(&self) -> &DamageReports {
        self.core.store.damage()
    }

    /// Returns when this node's store holds everything that was committed when this was called.
    ///
    /// # Errors
    /// [`ReadIndexError`]: no leader, too many reads wait, or the deadline passed.
    pub async fn read_index(&self, deadline: Instant) -> Result<(), ReadIndexError> {
        self.read_index_for(None, deadline).await
    }

    /// As [`Self::read_index`], for a caller that reads `key` next, which is prefetched.
    ///
    /// # Errors
    /// As [`Self::read_index`].
    pub async fn read_index_for(
        &self,
        key: Option<&Bytes>,
        deadline: Instant,
    ) -> Result<(), ReadIndexError> {
        let outcome = self.try_read_index(key, deadline).await;
        if outcome.is_err() {
            self.counters.read_indexes_failed.fetch_add(1, Relaxed);
        }
        outcome
    }

    async fn try_read_index(
        &self,
        key: Option<&Bytes>,
        deadline: Instant,
    ) -> Result<(), ReadIndexError> {
        let running = self.core.running_by(deadline).await.ok_or(RequestRejection::NotReady)?;
        let left = deadline.since(Instant::now());
        match world::timeout(left, running.reads.catch_up(key.cloned())).await {
            Ok(outcome) => outcome,
            Err(_elapsed) if self.core.signals.leadership.borrow().leader.is_none() => {
                Err(RequestRejection::NoLeader.into())
            }
            Err(_elapsed) => Err(ReadIndexError::Timeout),
        }
    }

    /// Runs `read` on the store as it is. Keep it short: applying waits meanwhile.
    pub fn read<T>(&self, read: impl FnOnce(&Store) -> T) -> T {
        self.core.store.read(read)
    }

    /// The author and time of a revision, if this node has applied it recently.
    #[must_use]
    pub fn author(&self, revision: u64) -> Option<RevisionAuthor> {
        self.read(|store| {
            self.core.store.authors().of(revision).filter(|_| revision <= store.revision())
        })
    }

    /// The auth revision of the applied state while authentication is enabled, otherwise 0. It is
    /// current as soon as [`Self::read_index`] returns.
    #[must_use]
    pub fn auth_revision_if_enabled(&self) -> u64 {
        self.core.store.auth().now()
    }

    /// The same, to wait for changes.
    #[must_use]
    pub fn auth_changes(&self) -> watch::Receiver<u64> {
        self.core.store.auth().changes()
    }

    /// The settings of the store. Unlike [`Self::read`], this never waits for entries that are
    /// being applied.
    #[must_use]
    pub fn settings(&self) -> Arc<Settings> {
        self.core.store.settings()
    }

    /// Pins the current state of this node's store, to read its whole history. Versions that
    /// compaction frees are kept until the returned value is dropped, so hold few at a time.
    #[must_use]
    pub fn pin_history(&self) -> PinnedKeyHistory {
        PinnedKeyHistory::begin(self.core.store.clone())
    }

    /// Subscribes to what is applied: the log position, the store's position and its hash after
    /// each apply batch. It starts with the current position, if anything was applied.
    #[must_use]
    pub fn follow(&self) -> FeedSubscription {
        self.core.store.feed().follow()
    }

    /// Subscribes to what is applied with all changes of keys, from
    /// [`FeedSubscription::changes_from`] on.
    #[must_use]
    pub fn follow_changes(&self) -> FeedSubscription {
        self.read(|store| self.core.store.feed().follow_changes(store))
    }

    /// The limit of this node's memory at its start.
    #[must_use]
    pub fn memory_limit(&self) -> MemoryLimit {
        self.core.store.memory_limit()
    }

    /// The current term alone: cheap enough to call for every response.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.core.signals.leadership.borrow().term
    }

    /// Woken at each change of leader, term or role.
    #[must_use]
    pub fn status_changes(&self) -> StatusChanges {
        StatusChanges(self.core.signals.leadership.subscribe())
    }

    /// The peer protocols and replicated formats that this node supports.
    #[must_use]
    pub fn versions(&self) -> Versions {
        self.core.options().versions
    }

    /// The newest format that this node supports, if it leads and the switch to it is blocked.
    #[must_use]
    pub fn held_up_format(&self) -> Option<BlockedFormatUpgrade> {
        self.core.running()?.format.held_up()
    }

    /// The newest format that every member is known to support.
    #[must_use]
    pub fn format_of_members(&self) -> u64 {
        let (newest, present) = (self.versions().formats.1, self.core.store.format().now());
        self.core
            .running()
            .map_or(present, |it| format_of_members(&it.peers, newest, present).format)
    }

    /// Says what the other site can follow, while [`Self::held_up_format`] waits for that.
    pub fn note_other_site_format(&self, format: OtherSiteFormat) {
        if let Some(running) = self.core.running() {
            running.format.note_other_site(format);
        }
    }

    /// The store's position, changed after each applied batch.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<AppliedPosition> {
        self.core.store.position()
    }

    /// What the cluster should record about this node.
    #[must_use]
    pub fn own_record(&self) -> MemberRecord {
        self.core.record()
    }

    /// Stores in the data directory which cluster this node is in, and starts taking part; does
    /// nothing when it is in that cluster already.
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
            self.core.enter(&notice).await
        })
    }

    /// Sets the reason why this node cannot take part, which
    /// [`Status::unavailable_reason`](crate::Status::unavailable_reason) then shows.
    pub fn set_unavailable_reason(&self, text: &str) {
        if self.core.running().is_none() {
            self.core.set_unavailable_reason(text);
        }
    }

    /// Gets the client URLs of the other founders when they turn out to be in a cluster that this
    /// node is not in, although it is one of them: its data directory was lost.
    #[must_use]
    pub fn excluded_from_bootstrap(&self) -> watch::Receiver<Option<Vec<String>>> {
        self.core.signals.excluded_from_bootstrap.subscribe()
    }

    /// The ids that the cluster never admits; `None` until this node has applied anything.
    #[must_use]
    pub fn removed_ids(&self) -> Option<BTreeSet<u64>> {
        let AppliedPosition { sequence, generation, .. } = *self.applied().borrow();
        (sequence > 0 || generation > 0).then(|| self.core.store.removed())
    }

    /// Becomes true when the cluster removed this node.
    #[must_use]
    pub fn removal(&self) -> watch::Receiver<bool> {
        self.core.signals.removal.subscribe()
    }

    /// The storage, once the node is in a cluster: for metrics of syncs and space.
    #[must_use]
    pub fn storage(&self) -> Option<Storage> {
        self.core.running().map(|running| running.storage.clone())
    }

    /// The free space of the data directory's file system in bytes; `None` if the disk does not
    /// report it.
    pub fn free_bytes(&self) -> BoxFuture<'_, Option<u64>> {
        Box::pin(async move {
            let query = self.core.world().snapshot_disk.free_bytes();
            world::timeout(FREE_BYTES_DEADLINE, query).await.ok()?.ok()
        })
    }

    /// [`Storage::space_held_and_needed`] for the present state; `None` without a cluster.
    #[must_use]
    pub fn space_held_and_needed(&self) -> Option<(u64, u64)> {
        Some(self.storage()?.space_held_and_needed(self.read(own_snapshot_bytes)))
    }

    /// Takes a snapshot of everything applied; its last log index.
    ///
    /// # Errors
    /// The error of the disk. Nothing is lost: the log is kept until a snapshot succeeds.
    pub fn take_snapshot(&self) -> BoxFuture<'_, std::io::Result<u64>> {
        Box::pin(async move {
            let running = self
                .core
                .running()
                .ok_or_else(|| std::io::Error::other(RequestRejection::NotReady))?;
            running.retention.take_snapshot().await
        })
    }

    /// The store from memory, and its last entry, if the storage has failed. Nothing is applied then,
    /// so the two fit.
    #[must_use]
    pub fn snapshot_of_failed_node(
        &self,
    ) -> Option<std::io::Result<(LogPosition, MemorySnapshot)>> {
        let store = &self.core.store;
        self.core.is_storage_failed().then(|| {
            let last =
                LogPosition { index: *store.applied_index().borrow(), term: store.applied_term() };
            Ok((last, MemorySnapshot::begin(store.clone())?))
        })
    }

    /// Frees the garbage in this node's value files now, as far as the disk has room for copies.
    ///
    /// # Errors
    /// The error of the disk, or a value cannot be read. Nothing is lost.
    pub fn reclaim_value_files(&self) -> BoxFuture<'_, std::io::Result<()>> {
        Box::pin(async move {
            let Some(running) = self.core.running() else { return Ok(()) };
            for _round in 0..RECLAIM_ROUNDS_MAX {
                let has_copied = rewrite_garbage(&running.store, &running.storage).await?;
                if running.storage.unused_value_bytes() == 0 {
                    break;
                }
                running.retention.take_snapshot().await?;
                if !has_copied {
                    break;
                }
            }
            Ok(())
        })
    }

    /// The bytes of this node's value files that no value of its store needs.
    #[must_use]
    pub fn value_garbage_bytes(&self) -> u64 {
        let Some(storage) = self.storage() else { return 0 };
        let files = storage.value_files();
        files.stats().bytes.saturating_sub(files.live_bytes())
    }

    /// Set once the storage failed for good, with what happened.
    #[must_use]
    pub fn storage_failure(&self) -> watch::Receiver<Option<String>> {
        self.core.signals.storage_failure.subscribe()
    }

    /// Hands leadership over if this node has it, and accepts none from now on. Everything else
    /// continues: proposals and reads that wait here are finished with the next leader. The first
    /// step of a planned stop.
    pub fn step_down(&self) -> BoxFuture<'_, ()> {
        Box::pin(shutdown::step_down(&self.core))
    }

    /// Steps down, refuses new proposals, waits until no peer depends on this node, then stops
    /// consensus and closes the storage. Proposals that still wait end with an unknown outcome.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.step_down().await;
            self.core.signals.stopping.send_replace(true);
            if let Some(running) = self.core.running() {
                shutdown::drain_peers(&self.core, &running).await;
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

/// Notifies about changes of leader, term or role.
#[derive(Clone)]
pub struct StatusChanges(watch::Receiver<KnownLeader>);

impl StatusChanges {
    /// Returns at the next change; `false` when the node has stopped.
    pub async fn changed(&mut self) -> bool {
        self.0.changed().await.is_ok()
    }
}

/// Waits for a change of leadership, or for a short pause; `false` if the deadline is reached.
async fn wait_for_change(leadership: &mut watch::Receiver<KnownLeader>, deadline: Instant) -> bool {
    let left = deadline.since(Instant::now());
    if left.is_zero() {
        return false;
    }
    tokio::select! {
        changed = leadership.changed() => changed.is_ok(),
        () = world::sleep(PAUSE.min(left)) => true,
    }
}
