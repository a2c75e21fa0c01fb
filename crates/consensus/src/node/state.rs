//! The state of a node, before and after it is in a cluster.
//!
//! A [`NodeState`] exists once the data directory was read. When the node enters a cluster, storage
//! is opened, openraft is started, and a [`RaftNode`] is set; until then, requests that need one
//! wait or are refused.

use std::{
    sync::{Arc, OnceLock, atomic::AtomicU64},
    time::Duration,
};

use mainstay_peer::{
    connection::handshake::LocalIdentity,
    member_record::MemberRecord,
    message::{BootstrapState, ClusterAssignment, PeerResponse},
    server::{InFlightRequests, log_throttle::LogThrottle},
};
use mainstay_replica::shared_store::SharedStore;
use mainstay_storage::{NodeRecord, Storage, Vote};
use mainstay_world::{self as world, Instant, NodeEvent, World, planted, with_causes};
use parking_lot::{Mutex, RwLock};
use tracing::{error, info, warn};

use crate::{
    error::{EnterError, StartError},
    members::relocation,
    network::repair_queue::RepairQueue,
    node::{
        options::{BootstrapMode, Options},
        raft_node::RaftNode,
        signals::{NodeWatchSenders, Trouble},
    },
    planted_bugs,
};

/// The pause between two attempts of a new member to create its files.
const FIRST_START_PAUSE: Duration = Duration::from_secs(1);

/// What a node has from its start: its options, identity and store.
pub(crate) struct NodeState {
    pub(crate) options: Options,
    pub(crate) world: World,
    directory: Mutex<NodeRecord>,
    local_identity: RwLock<Arc<LocalIdentity>>,
    running: OnceLock<Arc<RaftNode>>,
    /// Held while Raft is started.
    entering: tokio::sync::Mutex<()>,
    pub(crate) store: SharedStore,
    pub(crate) signals: NodeWatchSenders,
    pub(crate) in_flight: Arc<InFlightRequests>,
    pub(crate) log_throttle: LogThrottle,
    pub(super) counters: RequestCounters,
    /// When the node started, in milliseconds since 1970.
    pub(crate) started_ms: u64,
    pub(crate) repair: RepairQueue,
}

/// The storage of a node after its recovery.
pub(super) struct OpenedStorage {
    pub(super) storage: Storage,
    /// Whether the log ended in a torn write, which was cut.
    pub(super) had_torn_tail: bool,
}

/// Counts the proposals and read indexes that this node was asked for.
#[derive(Default)]
pub(super) struct RequestCounters {
    pub(super) pending: AtomicU64,
    pub(super) failed: AtomicU64,
    pub(super) committed: AtomicU64,
    pub(super) read_indexes_failed: AtomicU64,
}

impl NodeState {
    /// Creates the state of a node on which Raft does not run yet. The node's identity is read from
    /// the record in its data directory; an empty directory gets a new one. Fails if the directory
    /// belongs to a node of another name, or to one that was removed from its cluster.
    pub(crate) async fn open(
        options: Options,
        world: World,
        repair: RepairQueue,
    ) -> Result<Arc<Self>, StartError> {
        let directory = match NodeRecord::load(&world.log_disk).await? {
            Some(directory) if directory.name != options.name => {
                return Err(StartError::OtherNode {
                    directory: directory.name,
                    wanted: options.name,
                });
            }
            Some(directory) if directory.removed => return Err(StartError::Removed),
            Some(directory) => directory,
            // The options name no cluster to create or join, and the directory has none to resume.
            None if options.bootstrap == BootstrapMode::Resume => {
                return Err(StartError::NoCluster);
            }
            None => new_directory(&options, &world).await?,
        };
        let store = SharedStore::with_memory_limit(options.gate.clone(), options.memory);
        let local_identity = options.local_identity(&directory, store.format());
        Ok(Arc::new(Self {
            options,
            world,
            directory: Mutex::new(directory),
            local_identity: RwLock::new(Arc::new(local_identity)),
            running: OnceLock::new(),
            entering: tokio::sync::Mutex::default(),
            store,
            signals: NodeWatchSenders::default(),
            in_flight: Arc::default(),
            log_throttle: LogThrottle::default(),
            counters: RequestCounters::default(),
            started_ms: world::wall_clock_ms(),
            repair,
        }))
    }

    /// The running consensus, if the node is in a cluster.
    pub(crate) fn running(&self) -> Option<Arc<RaftNode>> {
        self.running.get().cloned()
    }

    /// Returns the Raft node, or `None` if Raft does not run yet. A founder, one of the nodes that
    /// create a new cluster, first waits until `deadline` for Raft to start. It stops waiting when
    /// an obstacle is reported in `trouble`, such as a missing founder.
    pub(crate) async fn running_by(&self, deadline: Instant) -> Option<Arc<RaftNode>> {
        if let Some(running) = self.running() {
            return Some(running);
        }
        let mut trouble = self.signals.trouble.subscribe();
        // The start of Raft also notifies this channel, by setting it to `None`.
        let is_settled = |trouble: &Option<_>| trouble.is_some() || self.running.get().is_some();
        // If the other founders already run a cluster without this node, waiting is pointless.
        let is_excluded = self.signals.excluded_from_bootstrap.borrow().is_some();
        if self.options.bootstrap.is_founder(&self.options.name) && !is_excluded {
            let settled = Box::pin(async { trouble.wait_for(is_settled).await.is_ok() });
            let _elapsed = world::timeout(deadline.since(Instant::now()), settled).await;
        }
        self.running()
    }

    /// Waits until the node is in a cluster and Raft runs.
    pub(crate) async fn wait_until_running(&self) -> Arc<RaftNode> {
        let mut trouble = self.signals.trouble.subscribe();
        loop {
            if let Some(running) = self.running() {
                return running;
            }
            // The start of Raft also notifies this channel, by setting it to `None`.
            trouble.changed().await.expect("this state has the sender");
        }
    }

    /// Whether the directory is in a cluster.
    pub(crate) fn is_in_cluster(&self) -> bool {
        self.directory.lock().cluster_id != 0
    }

    /// Whether the cluster has been initialised, as far as this node's log shows.
    pub(crate) async fn is_initialised(&self) -> bool {
        match self.running() {
            Some(running) => running.raft.is_initialized().await.unwrap_or(false),
            None => false,
        }
    }

    pub(crate) fn is_storage_failed(&self) -> bool {
        self.signals.storage_failure.borrow().is_some()
    }

    /// How this node introduces itself to peers.
    pub(crate) fn local_identity(&self) -> Arc<LocalIdentity> {
        Arc::clone(&self.local_identity.read())
    }

    pub(crate) fn set_unavailable_reason(&self, text: &str) {
        self.set_trouble(Trouble::new(text));
    }

    /// Sets the reason why this node cannot take part, and logs it if it is new.
    pub(super) fn set_trouble(&self, trouble: Trouble) {
        let (text, new) = (trouble.text.to_string(), Some(trouble));
        let changed = self.signals.trouble.send_if_modified(|trouble| {
            let old = std::mem::replace(trouble, new.clone());
            old != new
        });
        // Two causes can alternate, so each is logged only once a minute. The node id 0 means that
        // the message concerns no particular peer.
        if changed && self.log_throttle.should_log(0, text.clone()) {
            warn!("{text}");
        }
    }

    /// The member record of this node, in the layout that every version reads.
    pub(crate) fn record(&self) -> MemberRecord {
        self.options.member_record(self.directory.lock().node_id)
    }

    /// What this node reports to peers that create a cluster.
    pub(crate) fn bootstrap_state(&self) -> BootstrapState {
        let is_initialised = self.running().is_some_and(|running| running.storage.last().is_some());
        self.options.bootstrap_state(&self.local_identity(), is_initialised)
    }

    /// Why this node must not take part in founding a cluster now.
    pub(crate) fn founding_obstacle(&self) -> Option<String> {
        self.options.founding.obstacle().filter(|_why| !self.is_in_cluster())
    }

    /// Records that the cluster removed this node. That is permanent.
    pub(crate) async fn note_removal(&self) {
        let directory = NodeRecord { removed: true, ..self.directory.lock().clone() };
        if let Err(error) = directory.save(&self.world.log_disk).await {
            warn!(%error, "the directory could not be marked as that of a removed node");
        }
        *self.directory.lock() = directory;
        self.set_unavailable_reason(
            "this node was removed from its cluster; its data directory is of no use any more, and \
             with an empty one it can join again as a new node",
        );
        self.signals.removal.send_replace(true);
    }

    /// Handles the `notice` by which another node says that this one is a founding member of a
    /// cluster, or was added to it. If `notice.founders` lists this node, it joins that cluster and
    /// starts Raft.
    pub(crate) async fn accept_assignment(
        self: &Arc<Self>,
        notice: ClusterAssignment,
    ) -> PeerResponse {
        let node_id = self.directory.lock().node_id;
        if !notice.founders.contains_key(&node_id) {
            return PeerResponse::Refused("this node is not among those that are meant".to_owned());
        }
        // The notice for a node that was added names that node alone.
        if let Some(why) = self.founding_obstacle().filter(|_why| notice.founders.len() > 1) {
            return PeerResponse::Refused(why);
        }
        match self.enter(&notice).await {
            Ok(()) => PeerResponse::Bootstrap(self.bootstrap_state()),
            Err(why) => PeerResponse::Refused(why.to_string()),
        }
    }

    /// Stores the cluster in the directory and starts consensus. Does nothing if that was done
    /// already.
    pub(crate) async fn enter(
        self: &Arc<Self>,
        notice: &ClusterAssignment,
    ) -> Result<(), EnterError> {
        self.enter_as(None, notice).await
    }

    /// Makes this node a member of the cluster in `notice`: records the cluster in the data
    /// directory and starts Raft, skipping what is done already. Fails if the directory belongs to
    /// another cluster.
    ///
    /// `claimed` is a member id that the cluster had reserved for this node. It replaces the
    /// directory's own random id, unless the directory is in the cluster already.
    pub(crate) async fn enter_as(
        self: &Arc<Self>,
        claimed: Option<u64>,
        notice: &ClusterAssignment,
    ) -> Result<(), EnterError> {
        let _guard = self.entering.lock().await;
        let directory = self.directory.lock().clone();
        // The cluster id is 0 while the directory is in no cluster.
        if directory.cluster_id != 0 && directory.cluster_id != notice.cluster_id {
            return Err(EnterError::OtherCluster(directory.cluster_id));
        }
        let is_new = directory.cluster_id == 0;
        if is_new {
            let ClusterAssignment { cluster_id, epoch, .. } = *notice;
            let node_id = claimed.unwrap_or(directory.node_id);
            let directory = NodeRecord { node_id, cluster_id, epoch, ..directory };
            let saved = directory.save_as_member(&self.world.log_disk).await;
            saved.map_err(EnterError::Record)?;
            *self.local_identity.write() =
                Arc::new(self.options.local_identity(&directory, self.store.format()));
            *self.directory.lock() = directory;
        }
        if self.running.get().is_some() {
            return Ok(());
        }
        let opened = self.open_storage().await;
        // The directory now records the cluster, so the node will not try to join again. A task
        // must therefore retry opening the storage.
        if is_new && opened.is_err() {
            world::spawn_critical_job("storage-retry", Arc::clone(self).retry_first_start());
        }
        let storage = opened.map_err(EnterError::Start)?.storage;
        self.start_raft_on(storage).await.map_err(EnterError::Start)
    }

    /// Keeps trying to start consensus on a new member that could not create its files, for example
    /// on a full disk. Its directory already records the cluster, so no join will be attempted again.
    async fn retry_first_start(self: Arc<Self>) {
        loop {
            world::sleep(FIRST_START_PAUSE).await;
            let _guard = self.entering.lock().await;
            if self.running.get().is_some() || *self.signals.stopping.borrow() {
                return;
            }
            let started = async { self.start_raft_on(self.open_storage().await?.storage).await };
            let Err(error) = Box::pin(started).await else { return };
            self.set_unavailable_reason(&format!(
                "this node is a member now, but cannot start yet and tries again: {}",
                with_causes(&error)
            ));
        }
    }

    /// Opens and recovers the storage of a directory that is in a cluster.
    pub(super) async fn open_storage(&self) -> Result<OpenedStorage, StartError> {
        let local_identity = self.local_identity();
        let identity = local_identity.owner();
        let world = &self.world;
        let secret = &local_identity.secret;
        // Loads the secret by which the members authenticate each other.
        secret.open(&world.log_disk, identity).await.map_err(StartError::DirectoryWrite)?;
        // A member without its vote file does not know what it has promised, and must not start.
        NodeRecord::require_vote(&world.log_disk).await?;
        let (storage, recovered) = Storage::open(
            Arc::clone(&world.log_disk),
            Arc::clone(&world.snapshot_disk),
            identity,
            self.options.storage.clone(),
            world.buggify.clone(),
        )
        .await?;
        info!(
            cluster = identity.cluster_id,
            node = identity.node_id,
            last_index = recovered.last.map(|last| last.index),
            last_term = recovered.last.map(|last| last.term),
            committed_index = recovered.committed.map(|committed| committed.index),
            vote_term = recovered.vote.map(|vote| vote.term),
            voted_for = recovered.vote.map(|vote| vote.node_id),
            snapshot_index = recovered.snapshot.as_ref().and_then(|info| Some(info.last?.index)),
            "the data directory was recovered"
        );
        if let Some(tail) = &recovered.torn_tail {
            warn!(
                file = tail.file,
                offset = tail.offset,
                "the log ended in a torn write, which was cut"
            );
            world.buggify.note(|| NodeEvent::TornTail);
        }
        // A copy of a running node's files can have a vote from an earlier term than its last
        // entry. openraft would panic on that, so the node votes for itself in the term of that
        // entry.
        let term = recovered.last.map_or(0, |last| last.term);
        if let Some(own) = Vote::needed_for(term, identity.node_id, recovered.vote) {
            warn!(
                term,
                "the vote is older than the log, and is moved on to the term of its last entry"
            );
            let saved = storage.save_vote(own).await;
            saved.map_err(|failure| StartError::DirectoryWrite(std::io::Error::other(failure)))?;
        }
        Ok(OpenedStorage { storage, had_torn_tail: recovered.torn_tail.is_some() })
    }

    /// Starts Raft on `storage`, and the tasks that watch for a storage failure, for this node's
    /// removal and for changed member addresses. Then publishes the running node.
    pub(super) async fn start_raft_on(
        self: &Arc<Self>,
        storage: Storage,
    ) -> Result<(), StartError> {
        let running = RaftNode::start(
            &self.options,
            &self.world,
            &self.signals,
            &self.repair,
            self.store.clone(),
            storage,
            self.local_identity(),
        )
        .await
        .map_err(|error| match self.signals.storage_failure.borrow().clone() {
            // If the state machine has reported what it cannot apply, that reason is more useful
            // than `error`. A snapshot error is kept, because it tells the caller what to repair.
            Some(why) if !matches!(error, StartError::Snapshot { .. }) => {
                StartError::Unusable { why }
            }
            Some(_) | None => error,
        })?;
        self.watch_storage(&running);
        self.watch_removal(&running);
        self.watch_new_addresses(&running);
        assert!(self.running.set(running).is_ok(), "Raft is started once in a run");
        // Clears the reason for being unavailable, and wakes those who wait for Raft to start.
        self.signals.trouble.send_replace(None);
        Ok(())
    }

    /// Reports when the storage has failed for good.
    fn watch_storage(self: &Arc<Self>, running: &RaftNode) {
        let mut failure = running.storage.failure();
        let core = Arc::clone(self);
        world::spawn_critical_job("storage-watch", async move {
            if let Ok(failed) = failure.wait_for(Option::is_some).await {
                let text = failed.as_ref().map(|failure| with_causes(failure)).unwrap_or_default();
                error!(failure = %text, "the storage failed: this node answers no vote and no append until it is restarted");
                core.signals.storage_failure.send_replace(Some(text));
            }
        });
    }

    /// Detects that this node was removed from its cluster, from its own log or because a member
    /// says so.
    fn watch_removal(self: &Arc<Self>, running: &RaftNode) {
        let mut reported = running.peers.links.removal();
        let mut removed = self.store.removals();
        let node_id = self.local_identity().node_id;
        let core = Arc::clone(self);
        world::spawn_critical_job("removal-watch", async move {
            tokio::select! {
                removed = removed.wait_for(|removed| removed.contains(&node_id)) => {
                    if removed.is_err() { return }
                }
                reported = reported.wait_for(|is_removed| *is_removed) => if reported.is_err() { return },
            }
            core.note_removal().await;
        });
    }

    /// An operator can give this node new addresses of other members, which it keeps on its disk.
    /// If there are any, this starts a task that deletes them once the membership contains them.
    fn watch_new_addresses(&self, running: &RaftNode) {
        let moved = self.local_identity().moved.clone();
        if !moved.all().is_empty() {
            let peers = running.peers.clone();
            let store = self.store.clone();
            let disk = Arc::clone(&self.world.log_disk);
            let identity = self.local_identity().owner();
            let task = relocation::forget_when_stored(moved, peers, store, disk, identity);
            world::spawn_critical_job("new-addresses", task);
        }
    }
}

/// Gives an empty data directory its record, with a random node id and no cluster.
async fn new_directory(options: &Options, world: &World) -> Result<NodeRecord, StartError> {
    let mut node_id = world::random_u64().max(1);
    planted!(world.buggify, ReuseWipedId, node_id = planted_bugs::id_of_name(&options.name));
    let directory =
        NodeRecord { node_id, cluster_id: 0, epoch: 0, name: options.name.clone(), removed: false };
    directory.save(&world.log_disk).await.map_err(StartError::DirectoryWrite)?;
    info!(node = directory.node_id, name = %directory.name, "the data directory is new");
    Ok(directory)
}
