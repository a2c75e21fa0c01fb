//! The connections to each peer, and its newest heartbeat answer.
//!
//! There is one link per peer: a control and a forward channel, which connect on demand, and the
//! newest answer to a heartbeat. Links follow the membership; a peer whose address changes gets a
//! new link.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use mainstay_world::{Instant, Net};
use tokio::sync::watch;

use crate::{
    histogram::{DurationCounts, Durations},
    peer::{
        channel::{Channel, Route},
        handshake::{ConnectionKind, Introduction},
        message::Pong,
        read_acks::Contact,
        traffic::Traffic,
    },
    status::MemberRecord,
    versions::Announced,
};

/// A peer that answered a ping within this time is healthy.
const HEALTHY_WITHIN: Duration = Duration::from_secs(1);

/// A control connection is dropped after this many consecutive timeouts, since a single late
/// heartbeat is normal.
const CONTROL_TIMEOUTS_MAX: u32 = 3;

/// A forward connection is dropped when the peer is silent, never because one answer is late: the
/// outcomes of writes in flight would be lost.
const FORWARD_TIMEOUTS_MAX: u32 = u32::MAX;

/// One peer.
#[derive(Clone)]
pub(crate) struct Link {
    pub(crate) node_id: u64,
    pub(crate) control: Channel,
    pub(crate) forward: Channel,
    log_route: Route,
    pulse: Arc<Mutex<Pulse>>,
    round_trips: Arc<Durations>,
}

/// The newest answer to a heartbeat.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Pulse {
    /// When the heartbeat was sent.
    pub(crate) asked_at: Option<Instant>,
    /// How long the answer took.
    pub(crate) round_trip: Duration,
    /// The answer.
    pub(crate) pong: Option<Pong>,
}

impl Pulse {
    /// Whether the peer answered recently.
    fn is_fresh(&self) -> bool {
        self.asked_at.is_some_and(|asked_at| asked_at.elapsed() < HEALTHY_WITHIN)
    }

    /// Whether the peer may lead in `term`: it answered recently, and did not deny it in this term
    /// or a later one.
    pub(crate) fn leads(&self, term: u64) -> bool {
        self.is_fresh() && self.pong.is_some_and(|pong| pong.leads || pong.term < term)
    }
}

impl Link {
    /// The parameters for a connection of `kind`.
    pub(crate) fn route(&self, kind: ConnectionKind) -> Route {
        Route { kind, ..self.log_route.clone() }
    }

    /// Records the answer to a heartbeat.
    pub(crate) fn record(&self, asked_at: Instant, pong: Pong) {
        let round_trip = asked_at.elapsed();
        self.round_trips.record(round_trip);
        *self.lock() = Pulse { asked_at: Some(asked_at), round_trip, pong: Some(pong) };
    }

    /// The round trips of all answered heartbeats.
    pub(crate) fn round_trips(&self) -> DurationCounts {
        self.round_trips.counts()
    }

    /// The newest answer to a heartbeat.
    pub(crate) fn pulse(&self) -> Pulse {
        *self.lock()
    }

    /// Whether the peer claimed leadership recently.
    pub(crate) fn claims_to_lead(&self) -> bool {
        let pulse = self.pulse();
        pulse.is_fresh() && pulse.pong.is_some_and(|pong| pong.leads)
    }

    /// Whether the peer answered recently.
    pub(crate) fn is_healthy(&self) -> bool {
        self.pulse().is_fresh()
    }

    fn lock(&self) -> MutexGuard<'_, Pulse> {
        self.pulse.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// All links of a node.
pub(crate) struct Links {
    net: Arc<dyn Net>,
    introduction: Arc<Introduction>,
    dial_deadline: Duration,
    removal: watch::Sender<bool>,
    announced: Announced,
    traffic: Traffic,
    /// Which members have confirmed this node as their leader.
    pub(crate) contact: Contact,
    /// The last entry in the snapshot that is being sent to a peer.
    snapshots: Arc<Mutex<BTreeMap<u64, u64>>>,
    /// Entries up to this index are purged even if a peer needs them.
    let_go: watch::Sender<u64>,
    links: Mutex<BTreeMap<u64, (String, Link)>>,
}

impl Links {
    pub(crate) fn new(
        net: Arc<dyn Net>,
        introduction: Arc<Introduction>,
        dial_deadline: Duration,
    ) -> Self {
        let removal = watch::Sender::new(false);
        Self {
            net,
            introduction,
            dial_deadline,
            removal,
            announced: Announced::default(),
            traffic: Traffic::default(),
            contact: Contact::new(),
            snapshots: Arc::default(),
            let_go: watch::Sender::new(0),
            links: Mutex::default(),
        }
    }

    /// Records that a snapshot with the last entry `last` is being sent to a peer, until the
    /// returned value is dropped.
    pub(crate) fn snapshot_begins(&self, peer: u64, last: u64) -> SnapshotUnderWay {
        let under_way = SnapshotUnderWay { snapshots: Arc::clone(&self.snapshots), peer };
        under_way.lock().insert(peer, last);
        under_way
    }

    /// The last entries of the snapshots that are being sent.
    pub(crate) fn snapshots_under_way(&self) -> Vec<u64> {
        let snapshots = self.snapshots.lock().unwrap_or_else(PoisonError::into_inner);
        snapshots.values().copied().collect()
    }

    /// Ends the log streams that still need an entry up to `upto`: these entries are purged, and a
    /// peer that lacks them gets a snapshot.
    pub(crate) fn let_go(&self, upto: u64) {
        self.let_go.send_if_modified(|before| {
            let is_news = upto > *before;
            *before = upto.max(*before);
            is_news
        });
    }

    /// Entries up to this index are purged even if a peer needs them.
    pub(crate) fn log_let_go(&self) -> watch::Receiver<u64> {
        self.let_go.subscribe()
    }

    /// Becomes true when a member says that this node was removed from the cluster.
    pub(crate) fn removal(&self) -> watch::Receiver<bool> {
        self.removal.subscribe()
    }

    /// The versions that the peers announced.
    pub(crate) const fn announced(&self) -> &Announced {
        &self.announced
    }

    /// The bytes exchanged with each member.
    pub(crate) const fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// A control channel to the node at `address`, which may be in no cluster, and what that node
    /// announces.
    pub(crate) fn stranger(&self, address: &str) -> (Channel, Announced) {
        let introduction = Introduction { cluster_id: 0, epoch: 0, ..(*self.introduction).clone() };
        let route = Route {
            net: Arc::clone(&self.net),
            address: address.to_owned(),
            introduction: Arc::new(introduction),
            expected: None,
            kind: ConnectionKind::Control,
            removal: watch::Sender::new(false),
            announced: Announced::default(),
            traffic: Traffic::default(),
        };
        let announced = route.announced.clone();
        (Channel::start(route, self.dial_deadline, 1), announced)
    }

    /// The time limit for connecting.
    pub(crate) const fn dial_deadline(&self) -> Duration {
        self.dial_deadline
    }

    /// The link to a member; created if there is none or its address changed.
    pub(crate) fn to(&self, node_id: u64, record: &MemberRecord) -> Link {
        let mut links = self.lock();
        if let Some((address, link)) = links.get(&node_id)
            && *address == record.peer_address
        {
            return link.clone();
        }
        let route = |kind| Route {
            net: Arc::clone(&self.net),
            address: record.peer_address.clone(),
            introduction: Arc::clone(&self.introduction),
            expected: Some(node_id),
            kind,
            removal: self.removal.clone(),
            announced: self.announced.clone(),
            traffic: self.traffic.clone(),
        };
        let channel =
            |kind, timeouts_max| Channel::start(route(kind), self.dial_deadline, timeouts_max);
        let link = Link {
            node_id,
            control: channel(ConnectionKind::Control, CONTROL_TIMEOUTS_MAX),
            forward: channel(ConnectionKind::Forward, FORWARD_TIMEOUTS_MAX),
            log_route: route(ConnectionKind::Log),
            pulse: Arc::default(),
            round_trips: Arc::default(),
        };
        links.insert(node_id, (record.peer_address.clone(), link.clone()));
        link
    }

    /// An existing link.
    pub(crate) fn find(&self, node_id: u64) -> Option<Link> {
        self.lock().get(&node_id).map(|(_address, link)| link.clone())
    }

    /// Whether there is a link to the node and it answered recently.
    pub(crate) fn is_healthy(&self, node_id: u64) -> bool {
        self.find(node_id).is_some_and(|link| link.is_healthy())
    }

    /// All links.
    pub(crate) fn all(&self) -> Vec<Link> {
        self.lock().values().map(|(_address, link)| link.clone()).collect()
    }

    /// Drops the links of nodes that are no longer members.
    pub(crate) fn retain(&self, is_member: impl Fn(u64) -> bool) {
        self.traffic.retain(&is_member);
        self.lock().retain(|node_id, _link| is_member(*node_id));
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, (String, Link)>> {
        self.links.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A snapshot that is being sent to a peer.
pub(crate) struct SnapshotUnderWay {
    snapshots: Arc<Mutex<BTreeMap<u64, u64>>>,
    peer: u64,
}

impl SnapshotUnderWay {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, u64>> {
        self.snapshots.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for SnapshotUnderWay {
    fn drop(&mut self) {
        self.lock().remove(&self.peer);
    }
}
