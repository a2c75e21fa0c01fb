//! Starts openraft and all tasks of a node that is in a cluster.
//!
//! Each task gets the [`NodeContext`], and the few parts that are its own. All are critical: a
//! failure ends the node. Those that return when the storage has failed are jobs.

mod peer_requests;

use std::{
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use mainstay_kv::Settings;
use mainstay_peer::{
    connection::handshake::LocalIdentity,
    link::{PeerLinks, peers::Peers},
    message::ElectionCause,
    secret::ClusterSecret,
};
use mainstay_replica::shared_store::SharedStore;
use mainstay_storage::Storage;
use mainstay_world::{self as world, Buggify, World};
use openraft::{Config, Raft, SnapshotPolicy};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::{
    apply::{RaftHandle, StateMachine},
    error::StartError,
    health::{
        apply_lag::ApplyLag, failure_detection::PeerMonitor, heartbeats::HeartbeatTask,
        local_health::LocalHealth, log_health::LogHealth, placement_exchange,
    },
    leadership::{
        election_recorder::ElectionRecorder, facts::FactSource, raft_observer,
        task::LeadershipTask, transfer::LeaderTransfer,
    },
    members::{
        autopilot::Autopilot, autopilot_history::AutopilotHistory, changes::MembershipChanger,
        secret_distribution::SecretDistributor,
    },
    network::{
        Acknowledged, PeerNetworkFactory, SharedTransferNotice, TransferNotice,
        repair_queue::RepairQueue, snapshot_slot::SnapshotSlot,
    },
    node::{options::Options, signals::NodeWatchSenders},
    option_exchange::KnownOptions,
    propose::{
        auto_compaction::AutoCompaction,
        batcher::{BatchCounters, BatchingTask, ProposalQueue},
        format_upgrade::{FormatUpgradeStatus, FormatUpgradeTask},
        forwarding::ProposalForwarder,
    },
    raft::{append_guard::AppendGuard, log_store::LogStore, runtime::with_timeouts},
    read::ReadQueue,
    retention::{LogRetention, RetentionTask, disk_space::DiskSpace},
    status::{election_history::ElectionHistory, known_leader::KnownLeader},
    task_context::{ClusterChanges, NodeContext},
    write_trace::WriteRecorder,
};

/// The state of a node in a cluster.
pub(crate) struct RaftNode {
    pub(crate) peers: Peers,
    pub(crate) raft: RaftHandle,
    pub(crate) storage: Storage,
    pub(crate) store: SharedStore,
    pub(crate) leadership: watch::Receiver<KnownLeader>,
    pub(crate) proposals: ProposalQueue,
    pub(crate) forwarding: ProposalForwarder,
    pub(crate) recorder: Arc<WriteRecorder>,
    pub(crate) reads: ReadQueue,
    pub(crate) retention: Arc<LogRetention>,
    pub(crate) batch_counters: Arc<BatchCounters>,
    pub(crate) snapshot_slot: SnapshotSlot,
    pub(crate) detector: PeerMonitor,
    pub(crate) elections: ElectionHistory,
    pub(crate) transfer: Arc<LeaderTransfer>,
    pub(crate) member_changes: Arc<MembershipChanger>,
    pub(crate) autopilot: AutopilotHistory,
    pub(crate) campaigns: Arc<AtomicU64>,
    pub(crate) apply_lag: ApplyLag,
    pub(crate) log_health: Arc<LogHealth>,
    pub(crate) format: FormatUpgradeStatus,
    pub(crate) disk_space: DiskSpace,
    pub(crate) secret: ClusterSecret,
    pub(crate) append_guard: Arc<AppendGuard>,
    pub(crate) repair: RepairQueue,
    pub(crate) options: KnownOptions,
    pub(crate) buggify: Buggify,
}

/// Everything that the tasks need; each task gets only a part.
struct TaskSpawner<'a> {
    options: &'a Options,
    world: &'a World,
    signals: &'a NodeWatchSenders,
    local_identity: Arc<LocalIdentity>,
    transfer_notice: SharedTransferNotice,
    node: NodeContext,
    detector: PeerMonitor,
    elections: ElectionHistory,
    disk_space: DiskSpace,
    known_options: KnownOptions,
}

impl RaftNode {
    /// Starts openraft on `storage`, and the background tasks of a member. The returned node holds
    /// the queues and status handles of those tasks.
    pub(crate) async fn start(
        options: &Options,
        world: &World,
        signals: &NodeWatchSenders,
        repair: &RepairQueue,
        store: SharedStore,
        storage: Storage,
        local_identity: Arc<LocalIdentity>,
    ) -> Result<Arc<Self>, StartError> {
        let spawner =
            TaskSpawner::begin(options, world, signals, repair, store, storage, local_identity)
                .await?;
        let batch_counters = Arc::new(BatchCounters::default());
        let proposals = spawner.start_batcher(Arc::clone(&batch_counters));
        let reads = ReadQueue::start(spawner.node.clone());
        let retention = spawner.start_retention();
        spawner.start_compaction(&proposals);
        let log_health = LogHealth::new(spawner.node.clone(), spawner.detector.clone());
        let source = spawner.fact_source(&log_health);
        let notice = Arc::clone(&spawner.transfer_notice);
        let transfer = LeaderTransfer::new(source.clone(), proposals.clone(), notice);
        let own = Arc::clone(&spawner.local_identity);
        let member_changes =
            MembershipChanger::new(spawner.node.clone(), Arc::clone(&transfer), own);
        let autopilot = spawner.start_autopilot(&member_changes);
        let campaigns = spawner.start_leadership(&transfer, source);
        let apply_lag = spawner.start_heartbeats(&log_health);
        spawner.start_exchanges();
        let format = spawner.start_format_upgrade(&proposals);
        let forwarding = ProposalForwarder::start(spawner.node.clone());
        let secret = spawner.start_secret_distribution();
        let TaskSpawner { node, detector, elections, disk_space, known_options, .. } = spawner;
        let NodeContext { peers, raft, storage, store, leadership, buggify } = node;
        let append_guard = Arc::new(AppendGuard::new(storage.clone(), store.clone()));
        Ok(Arc::new(Self {
            peers,
            raft,
            storage,
            store,
            leadership,
            proposals,
            forwarding,
            recorder: Arc::clone(&signals.recorder),
            reads,
            retention,
            batch_counters,
            snapshot_slot: SnapshotSlot::default(),
            detector,
            elections,
            transfer,
            member_changes,
            autopilot,
            campaigns,
            apply_lag,
            log_health,
            format,
            disk_space,
            secret,
            append_guard,
            repair: repair.clone(),
            options: known_options,
            buggify,
        }))
    }
}

impl<'a> TaskSpawner<'a> {
    /// Replays the committed log into `store`, then starts openraft and the task that publishes its
    /// leader and membership in `signals`. Returns the spawner that starts the remaining tasks.
    async fn begin(
        options: &'a Options,
        world: &'a World,
        signals: &'a NodeWatchSenders,
        repair: &RepairQueue,
        store: SharedStore,
        storage: Storage,
        local_identity: Arc<LocalIdentity>,
    ) -> Result<Self, StartError> {
        let node_id = local_identity.node_id;
        let net = Arc::clone(&world.net);
        let own = Arc::clone(&local_identity);
        let links = Arc::new(PeerLinks::new(net, own));
        // What the target of a leadership transfer is told. These values are placeholders, which
        // are overwritten before each transfer.
        let transfer_notice = Arc::new(Mutex::new(TransferNotice {
            cause: ElectionCause::Operator,
            has_caught_up: true,
        }));
        let network = PeerNetworkFactory {
            links: Arc::clone(&links),
            store: store.clone(),
            storage: storage.clone(),
            acknowledged: Acknowledged::default(),
            repair: repair.clone(),
            buggify: world.buggify.clone(),
            recorder: Arc::clone(&signals.recorder),
            transfer_notice: Arc::clone(&transfer_notice),
        };
        let mut machine = StateMachine::new(
            node_id,
            store.clone(),
            storage.clone(),
            world.buggify.clone(),
            options.versions,
            signals.storage_failure.clone(),
        );
        Box::pin(machine.replay()).await?;
        // openraft takes ownership of `machine` below. So get the closure that starts the tasks of
        // the value cache now, and call it once openraft runs.
        let start_value_tasks = machine.value_tasks();
        let config = Arc::new(raft_config(&options.settings)?);
        let log =
            LogStore::new(storage.clone(), world.buggify.clone(), Arc::clone(&signals.recorder))
                .reporting_to(store.damage().clone());
        let starting = Raft::new(node_id, config, network, log, machine);
        // `with_timeouts` scales openraft's fixed timeouts to the measured ones.
        let raft: RaftHandle = with_timeouts(&links.quorum_timeouts, starting)
            .await
            .map_err(|error| StartError::Consensus(Box::new(error)))?;
        start_value_tasks();
        let detector = PeerMonitor::new();
        let following = raft_observer::follow(
            raft.clone(),
            node_id,
            signals.leadership.clone(),
            signals.membership.clone(),
            Arc::clone(&links),
            detector.clone(),
        );
        let observed_raft = raft.clone();
        let failure = signals.storage_failure.clone();
        let stopping = signals.stopping.subscribe();
        world::spawn_critical_job("raft-observer", async move {
            following.await;
            // openraft has ended. Outside a shutdown, its error is reported as this node's failure.
            if !*stopping.borrow() {
                raft_observer::note_end(&observed_raft, &failure);
            }
        });
        let peers = Peers { node_id, links, membership: signals.membership.subscribe() };
        Ok(Self {
            known_options: KnownOptions {
                own: Arc::clone(options.gate.options()),
                of_peers: Arc::default(),
                peers: peers.clone(),
                detector: detector.clone(),
                store: store.clone(),
            },
            options,
            world,
            signals,
            local_identity,
            transfer_notice,
            disk_space: DiskSpace::new(storage.clone()),
            node: NodeContext {
                raft,
                storage,
                store,
                peers,
                leadership: signals.leadership.subscribe(),
                buggify: world.buggify.clone(),
            },
            detector,
            elections: ElectionHistory::new(Arc::clone(&world.history)),
        })
    }

    /// Starts the leader's task that batches proposals, and returns its queue.
    fn start_batcher(&self, counters: Arc<BatchCounters>) -> ProposalQueue {
        let task = BatchingTask {
            node: self.node.clone(),
            epoch: self.local_identity.epoch,
            gate: self.options.gate.clone(),
            versions: self.options.versions,
            first_settings: self.options.settings.clone(),
            founders_format: self.signals.founders_format.subscribe(),
            counters,
        };
        task.start(self.disk_space.write_policy())
    }

    /// Starts the task that takes snapshots and purges the log.
    fn start_retention(&self) -> Arc<LogRetention> {
        let detector = self.detector.clone();
        let is_member_full = move |id| {
            detector
                .peer_health(id)
                .is_some_and(|health| health.faults.disk_pressure.is_nearly_full)
        };
        LogRetention::start(RetentionTask {
            node: self.node.clone(),
            disk_space: self.disk_space.clone(),
            is_member_full: Box::new(is_member_full),
            log_bytes_min: self.options.storage.log_bytes_min,
            archive_floor: self.options.archive_floor.clone(),
        })
    }

    /// Starts the task that compacts old revisions.
    fn start_compaction(&self, proposals: &ProposalQueue) {
        let task = AutoCompaction {
            node: self.node.clone(),
            proposals: proposals.clone(),
            revision_interval: self.options.storage.revision_compaction_interval,
        };
        world::spawn_critical("compaction", task.run());
    }

    /// The source of the facts from which elections and leadership transfers are decided.
    fn fact_source(&self, log_health: &Arc<LogHealth>) -> FactSource {
        FactSource {
            node: self.node.clone(),
            detector: self.detector.clone(),
            disk_space: self.disk_space.clone(),
            log_health: Arc::clone(log_health),
            options: self.known_options.clone(),
            local_health: LocalHealth::new(self.node.clone(), self.detector.clone()),
            preferred_zone: self.options.preferred_zone.as_str().into(),
            leaving: self.signals.leaving.subscribe(),
            origin: world::Instant::now(),
        }
    }

    /// Starts the task that changes the members automatically, and returns its history.
    fn start_autopilot(&self, changes: &Arc<MembershipChanger>) -> AutopilotHistory {
        let record = AutopilotHistory::new(Arc::clone(&self.world.history));
        let task = Autopilot {
            node: self.node.clone(),
            detector: self.detector.clone(),
            changes: Arc::clone(changes),
            history: record.clone(),
        };
        world::spawn_critical("autopilot", task.run());
        record
    }

    /// Starts the task that requests elections and transfers. Returns the counter of its pre-votes.
    fn start_leadership(
        &self,
        transfer: &Arc<LeaderTransfer>,
        source: FactSource,
    ) -> Arc<AtomicU64> {
        let Self { node, detector, .. } = self;
        let campaigns = Arc::new(AtomicU64::new(0));
        let task = LeadershipTask {
            node: node.clone(),
            source,
            recorder: ElectionRecorder::new(node.clone(), detector.clone(), self.elections.clone()),
            transfer: Arc::clone(transfer),
            campaigns: Arc::clone(&campaigns),
        };
        world::spawn_critical("leadership", task.run());
        campaigns
    }

    /// Starts the task that sends heartbeats. That task also samples the commit index into the
    /// returned [`ApplyLag`], which shows how far the local store is behind the committed log.
    fn start_heartbeats(&self, log_health: &Arc<LogHealth>) -> ApplyLag {
        let apply_lag = ApplyLag::default();
        let task = HeartbeatTask {
            node: self.node.clone(),
            disk_space: self.disk_space.clone(),
            detector: self.detector.clone(),
            elections: self.elections.clone(),
            apply_lag: apply_lag.clone(),
            log_health: Arc::clone(log_health),
            period: Duration::from_millis(self.options.settings.heartbeat_ms),
        };
        world::spawn_critical_job("heartbeats", task.run());
        apply_lag
    }

    /// Starts the tasks by which the members learn each other's latencies and options.
    fn start_exchanges(&self) {
        let node = &self.node;
        let zone = self.options.preferred_zone.clone();
        let reports = placement_exchange::run(node.clone(), self.detector.clone(), zone);
        world::spawn_critical("placement", reports);
        let options = self.known_options.clone();
        world::spawn_critical(
            "options",
            options.learn(node.leadership.clone(), ClusterChanges::of(node)),
        );
    }

    /// Starts the task that raises the replicated format, the version of the log entries and the
    /// store that all members use. Returns the status that shows what blocks an upgrade.
    fn start_format_upgrade(&self, proposals: &ProposalQueue) -> FormatUpgradeStatus {
        let status = FormatUpgradeStatus::default();
        let options = self.known_options.clone();
        let task = FormatUpgradeTask {
            node: self.node.clone(),
            own: self.options.versions,
            voter_options: Box::new(move || options.of_voters()),
            proposals: proposals.clone(),
            status: status.clone(),
        };
        world::spawn_critical("format", task.run());
        status
    }

    /// Starts the task by which the members agree on the secret of the cluster.
    fn start_secret_distribution(&self) -> ClusterSecret {
        let secret = self.local_identity.secret.clone();
        let task = SecretDistributor { node: self.node.clone(), secret: secret.clone() };
        world::spawn_critical("peer-secret", task.run());
        secret
    }
}

/// openraft's configuration for a cluster with these settings.
fn raft_config(settings: &Settings) -> Result<Config, StartError> {
    let config = Config {
        cluster_name: "mainstay".to_owned(),
        heartbeat_interval: settings.heartbeat_ms,
        // openraft skips a heartbeat if an append has renewed the leader lease within this time.
        // Two renewals are therefore at most 1.2 heartbeat intervals apart.
        heartbeat_min_interval: Some(settings.heartbeat_ms / 5),
        election_timeout_min: settings.election_timeout_ms_min,
        election_timeout_max: settings.election_timeout_ms_max,
        // The `retention` task decides when to take a snapshot and purge the log, by size in bytes.
        // These three settings switch off openraft's own policy, which counts entries.
        snapshot_policy: SnapshotPolicy::Never,
        replication_lag_threshold: u64::MAX,
        max_in_snapshot_log_to_keep: u64::MAX,
        max_payload_entries: 1024,
        enable_pre_vote: Some(true),
        // A leader that restarts has to win a new election.
        enable_leader_restore: Some(false),
        // A follower whose disk was restored to an earlier state is sent the lost entries again.
        allow_log_reversion: Some(true),
        backoff: Some("25ms 50ms 100ms ...500ms".to_owned()),
        ..Config::default()
    };
    config.validate().map_err(|error| StartError::Timings(Box::new(error)))
}
