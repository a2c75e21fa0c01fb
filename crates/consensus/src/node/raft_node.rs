//! Starts openraft and all tasks of a node that is in a cluster.
//!
//! Each task is given only the handles that it uses. All are critical: a failure ends the node.
//! Those that return when the storage has failed are jobs.

mod peer_requests;

use std::{
    sync::{Arc, Mutex, atomic::AtomicU64},
    time::Duration,
};

use mainstay_kv::Settings;
use mainstay_storage::Storage;
use mainstay_world::{self as world, World};
use openraft::{Config, Raft, SnapshotPolicy};
use tokio::sync::{Semaphore, watch};

use crate::{
    apply::{RaftHandle, SharedStore, StateMachine},
    error::StartError,
    leader::Leadership,
    leadership::{
        campaign::CampaignTask,
        election_history::Elections,
        failure_detection::Detector,
        heartbeats::Heartbeats,
        local_health::Fitness,
        raft_observer,
        transfer::{HandOverContext, HandOvers},
    },
    log::{
        disk_space::DiskSpace,
        retention::{Retention, RetentionTask},
    },
    members::{
        autopilot::Autopilot,
        autopilot_history::AutopilotRecord,
        changes::{ChangeContext, MemberChanges},
        secret_distribution::SecretTask,
    },
    node::{options::Options, signals::Signals},
    peer::{
        handshake::Introduction,
        link::Links,
        message::ElectionCause,
        peers::Peers,
        raft_network::{PeerNetworkFactory, TransferCause},
        secret::ClusterSecret,
    },
    propose::{
        auto_compaction::AutoCompaction,
        batcher::{BatchCounters, BatchingTask, Proposals},
        format_upgrade::{FormatRecord, FormatTask},
        forwarding::{Forwarding, ForwardingTask},
    },
    raft::log_store::LogStore,
    read::{ReadTask, Reads},
    write_trace::Recorder,
};

/// The time limit for connecting to a member.
const DIAL_DEADLINE: Duration = Duration::from_millis(250);

/// The state of a node in a cluster.
pub(crate) struct Running {
    pub(crate) peers: Peers,
    pub(crate) raft: RaftHandle,
    pub(crate) storage: Storage,
    pub(crate) store: SharedStore,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) proposals: Proposals,
    pub(crate) forwarding: Forwarding,
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) reads: Reads,
    pub(crate) retention: Arc<Retention>,
    pub(crate) batch_counters: Arc<BatchCounters>,
    pub(crate) snapshot_place: Semaphore,
    pub(crate) detector: Detector,
    pub(crate) elections: Elections,
    pub(crate) hand_overs: HandOvers,
    pub(crate) member_changes: MemberChanges,
    pub(crate) autopilot: AutopilotRecord,
    pub(crate) campaigns: Arc<AtomicU64>,
    pub(crate) format: FormatRecord,
    pub(crate) disk_space: DiskSpace,
    pub(crate) secret: ClusterSecret,
}

/// Everything that the tasks need; each task gets only a part.
struct Wiring<'a> {
    options: &'a Options,
    world: &'a World,
    signals: &'a Signals,
    introduction: Arc<Introduction>,
    cause: TransferCause,
    lease: Duration,
    peers: Peers,
    raft: RaftHandle,
    storage: Storage,
    store: SharedStore,
    leadership: watch::Receiver<Leadership>,
    detector: Detector,
    elections: Elections,
    disk_space: DiskSpace,
}

impl Running {
    /// Starts openraft on `storage`, and all tasks.
    pub(crate) async fn start(
        options: &Options,
        world: &World,
        signals: &Signals,
        store: SharedStore,
        storage: Storage,
        introduction: Arc<Introduction>,
    ) -> Result<Arc<Self>, StartError> {
        let wiring = Wiring::begin(options, world, signals, store, storage, introduction).await?;
        let batch_counters = Arc::new(BatchCounters::default());
        let proposals = wiring.proposals(Arc::clone(&batch_counters));
        let reads = wiring.reads();
        let retention = wiring.retention();
        wiring.compact(&proposals);
        let hand_overs = wiring.hand_overs(&proposals);
        let member_changes = wiring.member_changes(&hand_overs);
        let autopilot = wiring.autopilot(&member_changes);
        let campaigns = wiring.campaign(&hand_overs);
        wiring.beat();
        let format = wiring.format(&proposals);
        let forwarding = wiring.forwarding();
        let secret = wiring.secret();
        let Wiring {
            peers, raft, storage, store, leadership, detector, elections, disk_space, ..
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
            snapshot_place: Semaphore::new(1),
            detector,
            elections,
            hand_overs,
            member_changes,
            autopilot,
            campaigns,
            format,
            disk_space,
            secret,
        }))
    }
}

impl<'a> Wiring<'a> {
    /// Starts openraft, and the task that observes its metrics.
    async fn begin(
        options: &'a Options,
        world: &'a World,
        signals: &'a Signals,
        store: SharedStore,
        storage: Storage,
        introduction: Arc<Introduction>,
    ) -> Result<Self, StartError> {
        let lease = Duration::from_millis(options.settings.election_timeout_ms_max);
        let node_id = introduction.node_id;
        let dial_deadline = DIAL_DEADLINE.min(lease);
        let (net, own) = (Arc::clone(&world.net), Arc::clone(&introduction));
        let links = Arc::new(Links::new(net, own, dial_deadline));
        let cause: TransferCause = Arc::new(Mutex::new(ElectionCause::Operator));
        let network = PeerNetworkFactory {
            links: Arc::clone(&links),
            buggify: world.buggify.clone(),
            recorder: Arc::clone(&signals.recorder),
            answer_deadline: (2 * lease).max(Duration::from_millis(500)),
            cause: Arc::clone(&cause),
        };
        let machine = StateMachine::new(
            store.clone(),
            storage.clone(),
            world.buggify.clone(),
            options.versions,
            signals.storage_failure.clone(),
        );
        let config = Arc::new(raft_config(&options.settings)?);
        let log =
            LogStore::new(storage.clone(), world.buggify.clone(), Arc::clone(&signals.recorder));
        let raft: RaftHandle = Raft::new(node_id, config, network, log, machine)
            .await
            .map_err(|error| StartError::Consensus(Box::new(error)))?;
        let detector = Detector::new();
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
            introduction,
            cause,
            lease,
            peers: Peers { node_id, links, membership: signals.membership.subscribe() },
            raft,
            disk_space: DiskSpace::new(storage.clone()),
            storage,
            store,
            leadership: signals.leadership.subscribe(),
            detector,
            elections: Elections::new(Arc::clone(&world.history)),
        })
    }

    fn proposals(&self, counters: Arc<BatchCounters>) -> Proposals {
        let task = BatchingTask {
            raft: self.raft.clone(),
            store: self.store.clone(),
            leadership: self.leadership.clone(),
            epoch: self.introduction.epoch,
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
        task.start(self.disk_space.intake())
    }

    fn reads(&self) -> Reads {
        Reads::start(ReadTask {
            raft: self.raft.clone(),
            node_id: self.peers.node_id,
            links: Arc::clone(&self.peers.links),
            storage: self.storage.clone(),
            store: self.store.clone(),
            leadership: self.leadership.clone(),
            buggify: self.world.buggify.clone(),
        })
    }

    fn retention(&self) -> Arc<Retention> {
        Retention::start(RetentionTask {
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

    fn compact(&self, proposals: &Proposals) {
        let task = AutoCompaction {
            leadership: self.leadership.clone(),
            store: self.store.clone(),
            proposals: proposals.clone(),
        };
        world::spawn_critical("compaction", task.run());
    }

    fn hand_overs(&self, proposals: &Proposals) -> HandOvers {
        HandOvers::new(HandOverContext {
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

    fn member_changes(&self, hand_overs: &HandOvers) -> MemberChanges {
        MemberChanges::new(ChangeContext {
            peers: self.peers.clone(),
            raft: self.raft.clone(),
            storage: self.storage.clone(),
            store: self.store.clone(),
            leadership: self.leadership.clone(),
            hand_overs: hand_overs.clone(),
            introduction: Arc::clone(&self.introduction),
            buggify: self.world.buggify.clone(),
        })
    }

    fn autopilot(&self, changes: &MemberChanges) -> AutopilotRecord {
        let record = AutopilotRecord::new(Arc::clone(&self.world.history));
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
    fn campaign(&self, hand_overs: &HandOvers) -> Arc<AtomicU64> {
        let campaigns = Arc::new(AtomicU64::new(0));
        let task = CampaignTask {
            peers: self.peers.clone(),
            raft: self.raft.clone(),
            storage: self.storage.clone(),
            store: self.store.clone(),
            fitness: Fitness::new(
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
            hand_overs: hand_overs.clone(),
            lease: self.lease,
            candidacy: Duration::from_millis(self.options.settings.election_timeout_ms_min),
            campaigns: Arc::clone(&campaigns),
            leaving: self.signals.leaving.subscribe(),
        };
        world::spawn_critical("campaign", task.run());
        campaigns
    }

    fn beat(&self) {
        let task = Heartbeats {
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

    fn format(&self, proposals: &Proposals) -> FormatRecord {
        let record = FormatRecord::default();
        let task = FormatTask {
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
        let secret = self.introduction.secret.clone();
        let task = SecretTask {
            peers: self.peers.clone(),
            leadership: self.leadership.clone(),
            secret: secret.clone(),
        };
        world::spawn_critical("peer-secret", task.run());
        secret
    }

    fn forwarding(&self) -> Forwarding {
        Forwarding::start(ForwardingTask {
            links: Arc::clone(&self.peers.links),
            leadership: self.leadership.clone(),
            last_word: self.lease,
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
