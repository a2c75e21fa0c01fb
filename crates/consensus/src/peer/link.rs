//! The connections to each peer, and its newest heartbeat response.
//!
//! There is one link per peer: a control and a forward channel, which connect on demand, and the
//! newest response to a heartbeat. Links follow the membership; a peer whose address changes gets a
//! new link.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use mainstay_replica::{
    histogram::{DurationCounts, DurationHistogram},
    versions::PeerVersionTable,
};
use mainstay_world::{Instant, Net};
use tokio::sync::watch;

use crate::{
    peer::{
        channel::{Dialer, RpcChannel},
        handshake::{ConnectionKind, LocalIdentity},
        message::HeartbeatResponse,
        read_acks::ReadAcks,
        traffic::PeerTrafficCounters,
    },
    sample_buffer::SampleBuffer,
    status::MemberRecord,
};

/// A peer that responded to a ping within this time is healthy.
const HEALTHY_WITHIN: Duration = Duration::from_secs(1);

/// A control connection is dropped after this many consecutive timeouts, since a single late
/// heartbeat is normal.
const CONTROL_TIMEOUTS_MAX: u32 = 3;

/// A forward connection is dropped when the peer is silent, never because one response is late: the
/// outcomes of writes in flight would be lost.
const FORWARD_TIMEOUTS_MAX: u32 = u32::MAX;

/// One peer.
#[derive(Clone)]
pub(crate) struct PeerLink {
    pub(crate) node_id: u64,
    pub(crate) control: RpcChannel,
    pub(crate) forward: RpcChannel,
    /// The newest round trips of heartbeats.
    pub(crate) round_trip_samples: Arc<SampleBuffer>,
    log_route: Dialer,
    last_heartbeat: Arc<Mutex<LastHeartbeat>>,
    round_trips: Arc<DurationHistogram>,
    has_failed_proof: Arc<AtomicBool>,
}

/// The newest response to a heartbeat.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct LastHeartbeat {
    /// When the heartbeat was sent.
    pub(crate) sent_at: Option<Instant>,
    /// How long the response took.
    pub(crate) round_trip: Duration,
    /// The response.
    pub(crate) pong: Option<HeartbeatResponse>,
}

impl LastHeartbeat {
    /// Whether the peer responded recently.
    fn is_fresh(&self) -> bool {
        self.sent_at.is_some_and(|sent_at| sent_at.elapsed() < HEALTHY_WITHIN)
    }

    /// Whether the peer may lead in `term`: it responded recently, and did not deny it in this term
    /// or a later one.
    pub(crate) fn leads(&self, term: u64) -> bool {
        self.is_fresh() && self.pong.is_some_and(|pong| pong.leads || pong.term < term)
    }
}

impl PeerLink {
    /// The parameters for a connection of `kind`.
    pub(crate) fn route(&self, kind: ConnectionKind) -> Dialer {
        Dialer { kind, ..self.log_route.clone() }
    }

    /// Records the response to a heartbeat.
    pub(crate) fn record(&self, sent_at: Instant, pong: HeartbeatResponse) {
        let round_trip = sent_at.elapsed();
        self.round_trips.record(round_trip);
        self.round_trip_samples.record(round_trip);
        *self.lock() = LastHeartbeat { sent_at: Some(sent_at), round_trip, pong: Some(pong) };
    }

    /// The round trips of all completed heartbeats.
    pub(crate) fn round_trips(&self) -> DurationCounts {
        self.round_trips.counts()
    }

    /// The newest response to a heartbeat.
    pub(crate) fn last_heartbeat(&self) -> LastHeartbeat {
        *self.lock()
    }

    /// Whether the peer claimed leadership recently.
    pub(crate) fn claims_to_lead(&self) -> bool {
        let last_heartbeat = self.last_heartbeat();
        last_heartbeat.is_fresh() && last_heartbeat.pong.is_some_and(|pong| pong.leads)
    }

    /// Whether the peer responded recently.
    pub(crate) fn is_healthy(&self) -> bool {
        self.last_heartbeat().is_fresh()
    }

    /// Records that a caller with the id of this peer did not know the secret of the cluster.
    pub(crate) fn record_failed_proof(&self) {
        self.has_failed_proof.store(true, Ordering::Relaxed);
    }

    /// Whether a failed proof was recorded since the last call.
    pub(crate) fn take_failed_proof(&self) -> bool {
        self.has_failed_proof.swap(false, Ordering::Relaxed)
    }

    fn lock(&self) -> MutexGuard<'_, LastHeartbeat> {
        self.last_heartbeat.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// All links of a node.
pub(crate) struct PeerLinks {
    net: Arc<dyn Net>,
    local_identity: Arc<LocalIdentity>,
    dial_deadline: Duration,
    removal: watch::Sender<bool>,
    peer_versions: PeerVersionTable,
    traffic: PeerTrafficCounters,
    /// Which members have confirmed this node as their leader.
    pub(crate) read_acks: ReadAcks,
    /// The last entry in the snapshot that is being sent to a peer.
    snapshots: Arc<Mutex<BTreeMap<u64, u64>>>,
    /// Entries up to this index are purged even if a peer needs them.
    force_purge: watch::Sender<u64>,
    links: Mutex<BTreeMap<u64, (String, PeerLink)>>,
}

impl PeerLinks {
    pub(crate) fn new(
        net: Arc<dyn Net>,
        local_identity: Arc<LocalIdentity>,
        dial_deadline: Duration,
    ) -> Self {
        let removal = watch::Sender::new(false);
        Self {
            net,
            local_identity,
            dial_deadline,
            removal,
            peer_versions: PeerVersionTable::default(),
            traffic: PeerTrafficCounters::default(),
            read_acks: ReadAcks::new(),
            snapshots: Arc::default(),
            force_purge: watch::Sender::new(0),
            links: Mutex::default(),
        }
    }

    /// Records that a snapshot with the last entry `last` is being sent to a peer, until the
    /// returned value is dropped.
    pub(crate) fn snapshot_begins(&self, peer: u64, last: u64) -> SnapshotTransferGuard {
        let in_flight = SnapshotTransferGuard { snapshots: Arc::clone(&self.snapshots), peer };
        in_flight.lock().insert(peer, last);
        in_flight
    }

    /// The last entries of the snapshots that are being sent.
    pub(crate) fn snapshots_in_flight(&self) -> Vec<u64> {
        let snapshots = self.snapshots.lock().unwrap_or_else(PoisonError::into_inner);
        snapshots.values().copied().collect()
    }

    /// Ends the log streams that still need an entry up to `upto`: these entries are purged, and a
    /// peer that lacks them gets a snapshot.
    pub(crate) fn force_purge(&self, upto: u64) {
        self.force_purge.send_if_modified(|before| {
            let is_new = upto > *before;
            *before = upto.max(*before);
            is_new
        });
    }

    /// Entries up to this index are purged even if a peer needs them.
    pub(crate) fn forced_purges(&self) -> watch::Receiver<u64> {
        self.force_purge.subscribe()
    }

    /// Becomes true when a member says that this node was removed from the cluster.
    pub(crate) fn removal(&self) -> watch::Receiver<bool> {
        self.removal.subscribe()
    }

    /// The versions that the peers announced.
    pub(crate) const fn peer_versions(&self) -> &PeerVersionTable {
        &self.peer_versions
    }

    /// The bytes exchanged with each member.
    pub(crate) const fn traffic(&self) -> &PeerTrafficCounters {
        &self.traffic
    }

    /// A control channel to the node at `address`, which may be in no cluster, and what that node
    /// announces.
    pub(crate) fn channel_to(&self, address: &str) -> (RpcChannel, PeerVersionTable) {
        let route = Dialer::for_bootstrap(&self.net, address, &self.local_identity);
        let peer_versions = route.peer_versions.clone();
        (RpcChannel::start(route, self.dial_deadline, 1), peer_versions)
    }

    /// The time limit for connecting.
    pub(crate) const fn dial_deadline(&self) -> Duration {
        self.dial_deadline
    }

    /// The link to a member; created if there is none or its address changed.
    pub(crate) fn to(&self, node_id: u64, record: &MemberRecord) -> PeerLink {
        let moved = self.local_identity.moved.new_address(node_id, &record.peer_address);
        let address = moved.as_ref().unwrap_or(&record.peer_address);
        let mut links = self.lock();
        if let Some((dialled, link)) = links.get(&node_id)
            && dialled == address
        {
            return link.clone();
        }
        let route = |kind| Dialer {
            net: Arc::clone(&self.net),
            address: address.clone(),
            local_identity: Arc::clone(&self.local_identity),
            expected: Some(node_id),
            kind,
            removal: self.removal.clone(),
            peer_versions: self.peer_versions.clone(),
            traffic: self.traffic.clone(),
        };
        let channel =
            |kind, timeouts_max| RpcChannel::start(route(kind), self.dial_deadline, timeouts_max);
        let link = PeerLink {
            node_id,
            control: channel(ConnectionKind::Control, CONTROL_TIMEOUTS_MAX),
            forward: channel(ConnectionKind::Forward, FORWARD_TIMEOUTS_MAX),
            log_route: route(ConnectionKind::Log),
            last_heartbeat: Arc::default(),
            round_trips: Arc::default(),
            has_failed_proof: Arc::default(),
            round_trip_samples: Arc::default(),
        };
        links.insert(node_id, (address.clone(), link.clone()));
        link
    }

    /// An existing link.
    pub(crate) fn find(&self, node_id: u64) -> Option<PeerLink> {
        self.lock().get(&node_id).map(|(_address, link)| link.clone())
    }

    /// Whether there is a link to the node and it responded recently.
    pub(crate) fn is_healthy(&self, node_id: u64) -> bool {
        self.find(node_id).is_some_and(|link| link.is_healthy())
    }

    /// All links.
    pub(crate) fn all(&self) -> Vec<PeerLink> {
        self.lock().values().map(|(_address, link)| link.clone()).collect()
    }

    /// Drops the links of nodes that are no longer members.
    pub(crate) fn retain(&self, is_member: impl Fn(u64) -> bool) {
        self.traffic.retain(&is_member);
        self.lock().retain(|node_id, _link| is_member(*node_id));
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, (String, PeerLink)>> {
        self.links.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A snapshot that is being sent to a peer.
pub(crate) struct SnapshotTransferGuard {
    snapshots: Arc<Mutex<BTreeMap<u64, u64>>>,
    peer: u64,
}

impl SnapshotTransferGuard {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, u64>> {
        self.snapshots.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for SnapshotTransferGuard {
    fn drop(&mut self) {
        self.lock().remove(&self.peer);
    }
}
