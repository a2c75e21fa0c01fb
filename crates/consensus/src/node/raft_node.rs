//! Starts openraft and all tasks of a node that is in a cluster.
//!
//! Each task is given only the handles that it uses. All are critical: a failure ends the node.
//! Those that return when the storage has failed are jobs.

mod peer_requests;
mod recovery_requests;
mod repair_tasks;

use std::{
    sync::{Arc, Mutex, atomic::AtomicU64},
    time::Duration,
};

use mainstay_kv::Settings;
use mainstay_storage::Storage;
use mainstay_world::{self as world, Buggify, World};
use openraft::{Config, Raft, SnapshotPolicy};
use tokio::sync::{Semaphore, watch};

use crate::{
    apply::{RaftHandle, SharedStore, StateMachine},
    error::StartError,
    integrity::{DamageReporter, comparison::ComparisonTask, scrub::Scrubber},
    leader::KnownLeader,
    leadership::{
        campaign::CampaignTask,
        election_history::ElectionHistory,
        failure_detection::PeerMonitor,
        heartbeats::HeartbeatTask,
        local_health::LocalHealth,
        placement::PlacementTask,
        raft_observer,
        transfer::{LeaderTransfer, LeaderTransferContext},
    },
    log::{
        disk_space::DiskSpace,
        retention::{LogRetention, RetentionTask},
    },
    members::{
        autopilot::Autopilot,
        autopilot_history::AutopilotHistory,
        changes::{MembershipChangeContext, MembershipChanger},
        secret_distribution::SecretDistributor,
    },
    node::{options::Options, signals::NodeWatchSenders},
    peer::{
        handshake::LocalIdentity,
        link::PeerLinks,
        message::ElectionCause,
        peers::Peers,
        raft_network::{PeerNetworkFactory, TransferCause},
        secret::ClusterSecret,
    },
    propose::{
        auto_compaction::AutoCompaction,
        batcher::{BatchCounters, BatchingTask, ProposalQueue},
        format_upgrade::{FormatUpgradeStatus, FormatUpgradeTask},
        forwarding::{ForwardingTask, ProposalForwarder},
    },
    raft::log_store::LogStore,
    read::{ReadQueue, ReadTask},
    repair::permit::Permits,
    write_trace::WriteRecorder,
};

/// The time limit for connecting to a member.
const DIAL_DEADLINE: Duration = Duration::from_millis(250);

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
    pub(crate) snapshot_permit: Semaphore,
    pub(crate) detector: PeerMonitor,
    pub(crate) elections: ElectionHistory,
    pub(crate) transfer: LeaderTransfer,
    pub(crate) member_changes: MembershipChanger,
    pub(crate) autopilot: AutopilotHistory,
    pub(crate) campaigns: Arc<AtomicU64>,
    pub(crate) format: FormatUpgradeStatus,
    pub(crate) disk_space: DiskSpace,
    pub(crate) secret: ClusterSecret,
    pub(crate) scrubber: Arc<Scrubber>,
    pub(crate) permits: Permits,
    pub(crate) buggify: Buggify,
}

/// Everything that the tasks need; each task gets only a part.
struct TaskSpawner<'a> {
    options: &'a Options,
    world: &'a World,
    signals: &'a NodeWatchSenders,
    local_identity: Arc<LocalIdentity>,
    cause: TransferCause,
    lease: Duration,
    peers: Peers,
    raft: RaftHandle,
    storage: Storage,
    store: SharedStore,
    leadership: watch::Receiver<KnownLeader>,
    detector: PeerMonitor,
    elections: ElectionHistory,
    disk_space: DiskSpace,
}

impl RaftNode {
    /// Starts openraft on `storage`, and all tasks.
    pub(crate) async fn start(
        options: &Options,
        world: &World,
        signals: &NodeWatchSenders,
        store: SharedStore,
        storage: Storage,
        local_identity: Arc<LocalIdentity>,
    ) -> Result<Arc<Self>, StartError> {
        let wiring =
            TaskSpawner::begin(options, world, signals, store, storage, local_identity).await?;
        let batch_counters = Arc::new(BatchCounters::default());
        let proposals = wiring.proposals(Arc::clone(&batch_counters));
        let reads = wiring.reads();
        let retention = wiring.retention();
        wiring.compact(&proposals);
        let transfer = wiring.transfer(&proposals);
        let member_changes = wiring.member_changes(&transfer);
        let autopilot = wiring.autopilot(&member_changes);
        let campaigns = wiring.campaign(&transfer);
        wiring.heartbeats();
        wiring.placement(&transfer);
        let format = wiring.format(&proposals);
        let forwarding = wiring.forwarding();
        let secret = wiring.secret();
        let scrubber = wiring.integrity(&proposals);
        let permits = wiring.repair(&reads, &retention);
        let TaskSpawner {
            peers,
            raft,
            storage,
            store,
            leadership,
            detector,
            elections,
            disk_space,
            ..
        } = wiring;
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
            snapshot_permit: Semaphore::new(1),
            detector,
            elections,
            transfer,
            member_changes,
            autopilot,
            campaigns,
            format,
            disk_space,
            secret,
            scrubber,
            permits,
            buggify: world.buggify.clone(),
        }))
    }
}

impl<'a> TaskSpawner<'a> {
    /// Starts openraft, and the task that observes its metrics.
    async fn begin(
        options: &'a Options,
        world: &'a World,
        signals: &'a NodeWatchSenders,
        store: SharedStore,
        storage: Storage,
        local_identity: Arc<LocalIdentity>,
    ) -> Result<Self, StartError> {
        let lease = Duration::from_millis(options.settings.election_timeout_ms_max);
        let node_id = local_identity.node_id;
        let dial_deadline = DIAL_DEADLINE.min(lease);
        let (net, own) = (Arc::clone(&world.net), Arc::clone(&local_identity));
        let links = Arc::new(PeerLinks::new(net, own, dial_deadline));
        let cause: TransferCause = Arc::new(Mutex::new(ElectionCause::Operator));
        let network = PeerNetworkFactory {
            links: Arc::clone(&links),
            store: store.clone(),
            buggify: world.buggify.clone(),
            recorder: Arc::clone(&signals.recorder),
            response_deadline: (2 * lease).max(Duration::from_millis(500)),
            cause: Arc::clone(&cause),
        };
        let machine = StateMachine::new(
            store.clone(),
            storage.clone(),
            world.buggify.clone(),
            options.versions,
            signals.storage_failure.clone(),
        );
        let start_value_tasks = machine.value_tasks();
        let config = Arc::new(raft_config(&options.settings)?);
        let log =
            LogStore::new(storage.clone(), world.buggify.clone(), Arc::clone(&signals.recorder))
                .reporting_to(store.damage().clone());
        let raft: RaftHandle = Raft::new(node_id, config, network, log, machine)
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
        let (ended, failure) = (raft.clone(), signals.storage_failure.clone());
        let stopping = signals.stopping.subscribe();
        world::spawn_critical_job("raft-observer", async move {
            following.await;
            if !*stopping.borrow() {
                raft_observer::note_end(&ended, &failure);
            }
        });
        Ok(Self {
            options,
            world,
            signals,
            local_identity,
            cause,
            lease,
            peers: Peers { node_id, links, membership: signals.membership.subscribe() },
            raft,
            disk_space: DiskSpace::new(storage.clone()),
            storage,
            store,
            leadership: signals.leadership.subscribe(),
            detector,
            elections: ElectionHistory::new(Arc::clone(&world.history)),
        })
    }

    fn proposals(&self, counters: Arc<BatchCounters>) -> ProposalQueue {
        let task = BatchingTask {
            raft: self.raft.clone(),
            store: self.store.clone(),
            leadership: self.leadership.clone(),
            epoch: self.local_identity.epoch,
            lease: self.lease,
            gate: self.options.gate.clone(),
            // A new cluster starts with the oldest format that its founders support.
            first_settings: Settings {
                format: self.options.versions.formats.0,
                ..self.options.settings.clone()
            },
            counters,
            buggify: self.world.buggify.clone(),
        };
        task.start(self.disk_space.write_policy())
    }

    fn reads(&self) -> ReadQueue {
        ReadQueue::start(ReadTask {
            raft: self.raft.clone(),
            node_id: self.peers.node_id,
            links: Arc::clone(&self.peers.links),
            storage: self.storage.clone(),
            store: self.store.clone(),
            leadership: self.leadership.clone(),
            buggify: self.world.buggify.clone(),
        })
    }

    fn retention(&self) -> Arc<LogRetention> {
        LogRetention::start(RetentionTask {
            raft: self.raft.clone(),
            storage: self.storage.clone(),
            store: self.store.clone(),
            links: Arc::clone(&self.peers.links),
            disk_space: self.disk_space.clone(),
            buggify: self.world.buggify.clone(),
            log_bytes_min: self.options.storage.log_bytes_min,
            archive_floor: self.options.archive_floor.clone(),
        })
    }

    fn compact(&self, proposals: &ProposalQueue) {
        let task = AutoCompaction {
            leadership: self.leadership.clone(),
            store: self.store.clone(),
            proposals: proposals.clone(),
        };
        world::spawn_critical("compaction", task.run());
    }

    fn transfer(&self, proposals: &ProposalQueue) -> LeaderTransfer {
        LeaderTransfer::new(LeaderTransferContext {
            peers: self.peers.clone(),
            raft: self.raft.clone(),
            storage: self.storage.clone(),
            disk_space: self.disk_space.clone(),
            detector: self.detector.clone(),
            leadership: self.leadership.clone(),
            proposals: proposals.clone(),
            cause: Arc::clone(&self.cause),
            buggify: self.world.buggify.clone(),
        })
    }

    fn member_changes(&self, transfer: &LeaderTransfer) -> MembershipChanger {
        MembershipChanger::new(MembershipChangeContext {
            peers: self.peers.clone(),
            raft: self.raft.clone(),
            storage: self.storage.clone(),
            store: self.store.clone(),
            leadership: self.leadership.clone(),
            transfer: transfer.clone(),
            local_identity: Arc::clone(&self.local_identity),
            buggify: self.world.buggify.clone(),
        })
    }

    fn autopilot(&self, changes: &MembershipChanger) -> AutopilotHistory {
        let record = AutopilotHistory::new(Arc::clone(&self.world.history));
        let task = Autopilot {
            peers: self.peers.clone(),
            raft: self.raft.clone(),
            storage: self.storage.clone(),
            store: self.store.clone(),
            detector: self.detector.clone(),
            leadership: self.leadership.clone(),
            buggify: self.world.buggify.clone(),
            changes: changes.clone(),
            record: record.clone(),
        };
        world::spawn_critical("autopilot", task.run());
        record
    }

    /// Starts the task that requests elections. Returns the counter of its requests.
    fn campaign(&self, transfer: &LeaderTransfer) -> Arc<AtomicU64> {
        let campaigns = Arc::new(AtomicU64::new(0));
        let task = CampaignTask {
            peers: self.peers.clone(),
            raft: self.raft.clone(),
            storage: self.storage.clone(),
            store: self.store.clone(),
            local_health: LocalHealth::new(
                self.peers.clone(),
                self.raft.clone(),
                self.storage.clone(),
                self.disk_space.clone(),
                self.detector.clone(),
                self.lease,
            ),
            detector: self.detector.clone(),
            elections: self.elections.clone(),
            leadership: self.leadership.clone(),
            buggify: self.world.buggify.clone(),
            transfer: transfer.clone(),
            lease: self.lease,
            candidacy: Duration::from_millis(self.options.settings.election_timeout_ms_min),
            campaigns: Arc::clone(&campaigns),
            leaving: self.signals.leaving.subscribe(),
        };
        world::spawn_critical("campaign", task.run());
        campaigns
    }

    fn heartbeats(&self) {
        let task = HeartbeatTask {
            peers: self.peers.clone(),
            raft: self.raft.clone(),
            storage: self.storage.clone(),
            disk_space: self.disk_space.clone(),
            detector: self.detector.clone(),
            elections: self.elections.clone(),
            leadership: self.leadership.clone(),
            period: Duration::from_millis(self.options.settings.heartbeat_ms),
        };
        world::spawn_critical_job("heartbeats", task.run());
    }

    fn placement(&self, transfer: &LeaderTransfer) {
        let task = PlacementTask {
            peers: self.peers.clone(),
            storage: self.storage.clone(),
            damage: self.store.damage().clone(),
            detector: self.detector.clone(),
            elections: self.elections.clone(),
            leadership: self.leadership.clone(),
            transfer: transfer.clone(),
            buggify: self.world.buggify.clone(),
            preferred_zone: self.options.preferred_zone.clone(),
        };
        world::spawn_critical("placement", task.run());
    }

    fn format(&self, proposals: &ProposalQueue) -> FormatUpgradeStatus {
        let record = FormatUpgradeStatus::default();
        let task = FormatUpgradeTask {
            peers: self.peers.clone(),
            store: self.store.clone(),
            leadership: self.leadership.clone(),
            buggify: self.world.buggify.clone(),
            own: self.options.versions,
            proposals: proposals.clone(),
            record: record.clone(),
        };
        world::spawn_critical("format", task.run());
        record
    }

    /// Starts the task by which the members agree on the secret of the cluster.
    fn secret(&self) -> ClusterSecret {
        let secret = self.local_identity.secret.clone();
        let task = SecretDistributor {
            peers: self.peers.clone(),
            leadership: self.leadership.clone(),
            secret: secret.clone(),
        };
        world::spawn_critical("peer-secret", task.run());
        secret
    }

    /// Starts the tasks that find damage.
    fn integrity(&self, proposals: &ProposalQueue) -> Arc<Scrubber> {
        let (store, storage) = (self.store.clone(), self.storage.clone());
        let reporter = DamageReporter { store, storage, proposals: proposals.clone() };
        let task = ComparisonTask::new(self.peers.clone(), reporter.clone());
        world::spawn_critical_job("comparison", task.run());
        Scrubber::start(reporter, self.options.scrub)
    }

    fn forwarding(&self) -> ProposalForwarder {
        ProposalForwarder::start(ForwardingTask {
            links: Arc::clone(&self.peers.links),
            leadership: self.leadership.clone(),
            deposed_grace: self.lease,
            buggify: self.world.buggify.clone(),
        })
    }
}

fn raft_config(settings: &Settings) -> Result<Config, StartError> {
    let config = Config {
        cluster_name: "mainstay".to_owned(),
        heartbeat_interval: settings.heartbeat_ms,
        election_timeout_min: settings.election_timeout_ms_min,
        election_timeout_max: settings.election_timeout_ms_max,
        // openraft's own policy counts entries; `retention` uses their size.
        snapshot_policy: SnapshotPolicy::Never,
        replication_lag_threshold: u64::MAX,
        max_in_snapshot_log_to_keep: u64::MAX,
        max_payload_entries: 1024,
        enable_pre_vote: Some(true),
        enable_leader_restore: Some(false),
        // A follower whose disk was put back is sent its entries again.
        allow_log_reversion: Some(true),
        backoff: "25ms 50ms 100ms ...500ms".to_owned(),
        ..Config::default()
    };
    config.validate().map_err(|error| StartError::Timings(Box::new(error)))
}
