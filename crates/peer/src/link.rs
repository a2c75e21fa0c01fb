//! The connections to each peer, and its newest heartbeat response.
//!
//! There is one link per peer: a control and a forward channel, which connect on demand, and the
//! newest response to a heartbeat. Links follow the membership; a peer whose address changes gets a
//! new link once it responds there.
//!
//! A [`channel`] makes the calls on one connection, and [`peers`] combines the links with the
//! membership. The other modules record what happens on a link, for the verdicts about health.

mod address_change;
pub mod channel;
mod crash_evidence;
pub mod failure_record;
pub mod large_messages;
pub mod peers;
mod quality;
pub mod read_acks;
pub mod sample_buffer;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use mainstay_replica::{
    histogram::{DurationCounts, DurationHistogram},
    versions::PeerVersionTable,
};
use mainstay_world::{self as world, Instant, Net};
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, watch};

use self::{crash_evidence::IncomingConnections, quality::LinkQuality};
use crate::{
    connection::{
        dialer::{Connection, Connector, Dialer},
        handshake::{ConnectionKind, LocalIdentity},
        traffic::PeerTrafficCounters,
    },
    link::{
        address_change::AddressSearch, channel::RpcChannel, failure_record::FailureRecord,
        large_messages::LargeMessageTest, read_acks::ReadAcks, sample_buffer::SampleBuffer,
    },
    member_record::MemberRecord,
    message::HeartbeatResponse,
    timeouts::{
        SharedTimeouts,
        link_times::{LinkTimes, OwnTimes},
    },
};

/// A peer is healthy for this long after its last response. Heartbeats do not wait for each other,
/// so this need not cover a round trip.
const HEALTHY_WITHIN: Duration = Duration::from_secs(1);

/// A shared handle to the link to one peer.
pub type PeerLink = Arc<Link>;

/// The connections to one peer, and what is known of it.
pub struct Link {
    /// The peer.
    pub node_id: u64,
    /// For heartbeats, votes and other short calls.
    pub control: RpcChannel,
    /// For proposals, reads and calls that may take long.
    pub forward: RpcChannel,
    /// The newest round trips of heartbeats.
    pub round_trip_samples: SampleBuffer,
    /// Whether this node, as the leader, can send its log and its snapshots to the peer.
    pub replication_failures: FailureRecord,
    /// Whether large messages pass.
    pub large_messages: LargeMessageTest,
    address: String,
    times: LinkTimes,
    log: AsyncMutex<Connector>,
    snapshot: AsyncMutex<Connector>,
    progress_reports: AtomicU64,
    last_heartbeat: Mutex<LastHeartbeat>,
    round_trips: DurationHistogram,
    has_failed_proof: AtomicBool,
    quality: Mutex<LinkQuality>,
    is_refused: Arc<AtomicBool>,
}

/// The newest response to a heartbeat.
#[derive(Debug, Clone, Copy, Default)]
pub struct LastHeartbeat {
    /// When the heartbeat was sent.
    pub sent_at: Option<Instant>,
    /// How long the response took.
    pub round_trip: Duration,
    /// The response.
    pub pong: Option<HeartbeatResponse>,
}

impl Link {
    /// A link whose connections are opened as `dialer` says, whatever their kind.
    fn new(node_id: u64, dialer: &Dialer) -> Self {
        let of_kind = |kind| Dialer { kind, ..dialer.clone() };
        Self {
            node_id,
            control: RpcChannel::start(of_kind(ConnectionKind::Control)),
            forward: RpcChannel::start(of_kind(ConnectionKind::Forward)),
            round_trip_samples: SampleBuffer::default(),
            replication_failures: FailureRecord::default(),
            large_messages: LargeMessageTest::new(of_kind(ConnectionKind::Control)),
            address: dialer.address.clone(),
            times: dialer.times.clone(),
            log: AsyncMutex::new(Connector::new(of_kind(ConnectionKind::Log))),
            snapshot: AsyncMutex::new(Connector::new(of_kind(ConnectionKind::Snapshot))),
            progress_reports: AtomicU64::default(),
            last_heartbeat: Mutex::default(),
            round_trips: DurationHistogram::default(),
            has_failed_proof: AtomicBool::default(),
            quality: Mutex::default(),
            is_refused: Arc::clone(&dialer.is_refused),
        }
    }

    /// The peer address that is dialled.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// What was measured of the peer.
    pub const fn times(&self) -> &LinkTimes {
        &self.times
    }

    /// Dials the log connection during a campaign, so that a winner need not wait for it.
    pub fn dial_log_early(&self) {
        if let Ok(mut connector) = self.log.try_lock() {
            connector.start_early();
        }
    }

    /// Whether a connection for writes or for the log has fallen silent since the last call, although
    /// the peer responds to heartbeats.
    pub fn take_unexplained_silence(&self) -> bool {
        let of_forwarding = self.forward.connection_failures().take_silence();
        let of_replication = self.replication_failures.take_silence();
        (of_forwarding || of_replication) && self.is_healthy()
    }

    /// A new log connection.
    pub async fn dial_log(&self) -> Result<Connection, Arc<str>> {
        Ok(self.log.lock().await.connect().await?.connection)
    }

    /// A new connection for a snapshot.
    pub async fn dial_snapshot(&self) -> Result<Connection, Arc<str>> {
        Ok(self.snapshot.lock().await.connect().await?.connection)
    }

    /// Records that the peer is receiving an append or a snapshot that takes long.
    pub fn record_progress(&self) {
        self.progress_reports.fetch_add(1, Ordering::Relaxed);
    }

    /// How often [`Self::record_progress`] was called.
    pub fn progress_reports(&self) -> u64 {
        self.progress_reports.load(Ordering::Relaxed)
    }

    /// Records the response to a heartbeat.
    pub fn record(&self, sent_at: Instant, pong: HeartbeatResponse) {
        let round_trip = sent_at.elapsed();
        self.round_trips.record(round_trip);
        self.round_trip_samples.record(round_trip);
        self.quality.lock().record_response(sent_at + round_trip, round_trip);
        *self.last_heartbeat.lock() =
            LastHeartbeat { sent_at: Some(sent_at), round_trip, pong: Some(pong) };
    }

    /// Records a heartbeat that got no response.
    pub fn record_failure(&self) {
        self.quality.lock().record_failure();
    }

    /// Whether the peer responds, but heartbeats were lost or held up in the last seconds.
    pub fn is_lossy(&self) -> bool {
        self.quality.lock().is_lossy(Instant::now()) && self.is_healthy()
    }

    /// Whether the peer does not respond, and the link was lossy when it last did.
    pub fn was_lossy_before_silence(&self) -> bool {
        !self.is_healthy() && self.quality.lock().was_lossy_at_last_response()
    }

    /// Whether the peer's port has refused the last attempt to connect.
    fn is_refused(&self) -> bool {
        self.is_refused.load(Ordering::Relaxed)
    }

    /// The round trips of all completed heartbeats.
    pub fn round_trips(&self) -> DurationCounts {
        self.round_trips.counts()
    }

    /// The newest response to a heartbeat.
    pub fn last_heartbeat(&self) -> LastHeartbeat {
        *self.last_heartbeat.lock()
    }

    /// The newest response to a heartbeat, if it is recent.
    fn recent_pong(&self) -> Option<HeartbeatResponse> {
        let LastHeartbeat { sent_at, round_trip, pong } = self.last_heartbeat();
        pong.filter(|_| sent_at.is_some_and(|at| at.elapsed() < round_trip + HEALTHY_WITHIN))
    }

    /// Whether the peer claimed leadership recently.
    pub fn claims_to_lead(&self) -> bool {
        self.recent_pong().is_some_and(|pong| pong.leads)
    }

    /// Whether the peer may lead in `term`: it responded recently, and did not deny it in this term
    /// or a later one. A response to a heartbeat from before `elected_at` may be a candidate's.
    pub fn may_lead(&self, term: u64, elected_at: Option<Instant>) -> bool {
        let is_outdated = self.last_heartbeat().sent_at <= elected_at;
        self.recent_pong().is_some_and(|pong| pong.leads || pong.term < term || is_outdated)
    }

    /// Whether the peer responded recently.
    pub fn is_healthy(&self) -> bool {
        self.recent_pong().is_some()
    }

    /// Records that a caller with the id of this peer did not know the secret of the cluster.
    pub(crate) fn record_failed_proof(&self) {
        self.has_failed_proof.store(true, Ordering::Relaxed);
    }

    /// Whether a failed proof was recorded and not taken yet.
    pub fn has_failed_proof(&self) -> bool {
        self.has_failed_proof.load(Ordering::Relaxed)
    }

    /// Whether a failed proof was recorded since the last call.
    pub fn take_failed_proof(&self) -> bool {
        self.has_failed_proof.swap(false, Ordering::Relaxed)
    }
}

/// All links of a node.
pub struct PeerLinks {
    net: Arc<dyn Net>,
    local_identity: Arc<LocalIdentity>,
    /// What was measured of this node.
    pub own_times: OwnTimes,
    /// The times for a quorum, as of the last heartbeat.
    pub quorum_timeouts: SharedTimeouts,
    removal: watch::Sender<bool>,
    peer_versions: PeerVersionTable,
    traffic: PeerTrafficCounters,
    /// Which members have confirmed this node as their leader.
    pub read_acks: ReadAcks,
    /// The last entry in the snapshot that is being sent to a peer.
    snapshots: Arc<Mutex<BTreeMap<u64, u64>>>,
    /// Entries up to this index are purged even if a peer needs them.
    force_purge: watch::Sender<u64>,
    links: Mutex<BTreeMap<u64, MemberLink>>,
    peer_changes: watch::Sender<()>,
    incoming: IncomingConnections,
}

struct MemberLink {
    /// Where the member should be. Until it responds there, `link` may have an earlier address.
    wanted: String,
    link: PeerLink,
}

impl PeerLinks {
    /// No link exists until [`Self::to`] is called.
    pub fn new(net: Arc<dyn Net>, local_identity: Arc<LocalIdentity>) -> Self {
        Self {
            net,
            own_times: OwnTimes::new(local_identity.floors()),
            quorum_timeouts: SharedTimeouts::new(local_identity.floors()),
            local_identity,
            removal: watch::Sender::new(false),
            peer_versions: PeerVersionTable::default(),
            traffic: PeerTrafficCounters::default(),
            read_acks: ReadAcks::default(),
            snapshots: Arc::default(),
            force_purge: watch::Sender::new(0),
            links: Mutex::default(),
            peer_changes: watch::Sender::new(()),
            incoming: IncomingConnections::default(),
        }
    }

    /// Notes that a peer has started, is heard again, has crashed, has seen its leader crash, or has
    /// failed to prove the secret.
    pub fn note_peer_change(&self) {
        self.peer_changes.send_replace(());
    }

    /// Changes with each [`Self::note_peer_change`].
    pub fn peer_changes(&self) -> watch::Receiver<()> {
        self.peer_changes.subscribe()
    }

    /// Records that a snapshot with the last entry `last` is being sent to a peer, until the
    /// returned value is dropped.
    pub fn snapshot_begins(&self, peer: u64, last: u64) -> SnapshotTransferGuard {
        let in_flight = SnapshotTransferGuard { snapshots: Arc::clone(&self.snapshots), peer };
        in_flight.snapshots.lock().insert(peer, last);
        in_flight
    }

    /// The last entries of the snapshots that are being sent.
    pub fn snapshots_in_flight(&self) -> Vec<u64> {
        let snapshots = self.snapshots.lock();
        snapshots.values().copied().collect()
    }

    /// Ends the log streams that still need an entry up to `upto`: these entries are purged, and a
    /// peer that lacks them gets a snapshot.
    pub fn force_purge(&self, upto: u64) {
        self.force_purge.send_if_modified(|before| {
            let is_new = upto > *before;
            *before = upto.max(*before);
            is_new
        });
    }

    /// Entries up to this index are purged even if a peer needs them.
    pub fn forced_purges(&self) -> watch::Receiver<u64> {
        self.force_purge.subscribe()
    }

    /// Becomes true when a member says that this node was removed from the cluster.
    pub fn removal(&self) -> watch::Receiver<bool> {
        self.removal.subscribe()
    }

    /// The versions that the peers announced.
    pub const fn peer_versions(&self) -> &PeerVersionTable {
        &self.peer_versions
    }

    /// The bytes exchanged with each member.
    pub const fn traffic(&self) -> &PeerTrafficCounters {
        &self.traffic
    }

    /// A control channel to the node at `address`, which may be in no cluster, and what that node
    /// announces.
    pub fn channel_to(&self, address: &str) -> (RpcChannel, PeerVersionTable) {
        let route = Dialer::for_bootstrap(&self.net, address, &self.local_identity);
        let peer_versions = route.peer_versions.clone();
        (RpcChannel::for_first_contact(route), peer_versions)
    }

    /// A control channel to `address` for a caller with another id, so that this node would accept
    /// it if the address is its own.
    pub fn anonymous_channel_to(&self, address: &str) -> RpcChannel {
        let node_id = world::random_u64().max(1);
        let caller = LocalIdentity { node_id, ..LocalIdentity::clone(&self.local_identity) };
        RpcChannel::for_first_contact(Dialer::for_bootstrap(&self.net, address, &caller))
    }

    /// The links to the peers that respond, and so can be tested with large messages.
    pub fn testable(&self) -> Vec<PeerLink> {
        let mut links = self.all();
        links.retain(|link| link.is_healthy());
        links
    }

    /// Tests those links with large messages, in the background.
    pub fn test_large_messages(&self) {
        for link in self.testable() {
            link.large_messages.start(link.control.clone());
        }
    }

    /// The number of links that have failed their last test.
    pub fn losing_large_messages(&self) -> u64 {
        self.all().iter().filter(|link| link.large_messages.loss().is_some()).count() as u64
    }

    /// Like [`Self::losing_large_messages`], plus the links whose first test has not ended.
    pub fn in_doubt(&self) -> u64 {
        self.all().iter().filter(|link| link.large_messages.is_in_doubt()).count() as u64
    }

    /// Lets the network dial these members as their URLs say.
    pub fn set_peer_urls<'a>(&self, members: impl Iterator<Item = &'a MemberRecord>) {
        self.net.set_peer_urls(members.flat_map(|record| record.peer_urls.clone()).collect());
    }

    /// The link to a member; created if there is none. If its address has changed, the link stays until
    /// the member responds at the new one.
    pub fn to(self: &Arc<Self>, node_id: u64, record: &MemberRecord) -> PeerLink {
        let moved = self.local_identity.moved.new_address(node_id, &record.peer_address);
        let wanted = moved.as_ref().unwrap_or(&record.peer_address);
        let mut links = self.links.lock();
        let link = match links.get(&node_id) {
            Some(known) if known.wanted == *wanted => return known.link.clone(),
            Some(known) => known.link.clone(),
            None => Arc::new(Link::new(node_id, &self.dialer(node_id, wanted))),
        };
        links.insert(node_id, MemberLink { wanted: wanted.clone(), link: link.clone() });
        // After a move of the whole cluster, only a copy of the member could be at a former address.
        let former = (moved.is_none() && !record.former_address.is_empty())
            .then(|| self.dialer(node_id, &record.former_address));
        if link.address != *wanted || former.is_some() {
            let search = AddressSearch { node_id, wanted: self.dialer(node_id, wanted), former };
            let (links, wanted) = (Arc::downgrade(self), wanted.clone());
            let relink = move |found: Option<&Dialer>| {
                links.upgrade().is_some_and(|links| links.relink(node_id, &wanted, found))
            };
            world::spawn_critical_job("peer-address", search.run(relink));
        }
        link
    }

    fn dialer(&self, node_id: u64, address: &str) -> Dialer {
        Dialer {
            times: self.own_times.new_link(),
            net: Arc::clone(&self.net),
            address: address.to_owned(),
            local_identity: Arc::clone(&self.local_identity),
            expected: Some(node_id),
            kind: ConnectionKind::Control,
            removal: self.removal.clone(),
            peer_versions: self.peer_versions.clone(),
            traffic: self.traffic.clone(),
            is_refused: Arc::default(),
        }
    }

    /// Gives the member a link with `dialer`, if that has another address than its present one.
    /// Returns false, and changes nothing, if the member is no longer meant to be at `wanted`.
    fn relink(&self, node_id: u64, wanted: &str, dialer: Option<&Dialer>) -> bool {
        let mut links = self.links.lock();
        let Some(known) = links.get_mut(&node_id).filter(|known| known.wanted == wanted) else {
            return false;
        };
        if let Some(dialer) = dialer.filter(|dialer| dialer.address != known.link.address) {
            known.link = Arc::new(Link::new(node_id, dialer));
        }
        true
    }

    /// The links that do not have the address of their member yet.
    pub fn at_former_addresses(&self) -> Vec<PeerLink> {
        let links = self.links.lock();
        let former = links.values().filter(|known| known.link.address != known.wanted);
        former.map(|known| known.link.clone()).collect()
    }

    /// An existing link.
    pub fn find(&self, node_id: u64) -> Option<PeerLink> {
        self.links.lock().get(&node_id).map(|known| known.link.clone())
    }

    /// Whether there is a link to the node and it responded recently.
    pub fn is_healthy(&self, node_id: u64) -> bool {
        self.find(node_id).is_some_and(|link| link.is_healthy())
    }

    /// All links.
    pub fn all(&self) -> Vec<PeerLink> {
        self.links.lock().values().map(|known| known.link.clone()).collect()
    }

    /// Drops the links of nodes that are no longer members.
    pub fn retain(&self, is_member: impl Fn(u64) -> bool) {
        self.traffic.retain(&is_member);
        self.links.lock().retain(|node_id, _link| is_member(*node_id));
    }
}

/// A snapshot that is being sent to a peer.
pub struct SnapshotTransferGuard {
    snapshots: Arc<Mutex<BTreeMap<u64, u64>>>,
    peer: u64,
}

impl Drop for SnapshotTransferGuard {
    fn drop(&mut self) {
        self.snapshots.lock().remove(&self.peer);
    }
}
