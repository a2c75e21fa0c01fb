//! Judges the health of the other nodes from their heartbeats.
//!
//! Every node sends heartbeats to every other node on the control connection, whoever leads, with
//! the state of its disk and timers; `mainstay_failure_detector` judges their rhythm. Appends also
//! prove that the leader is alive, but their timing is not sampled, because it depends on the load.
//!
//! This module does not act: its judgements are among the facts that `task` decides on.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mainstay_failure_detector::{
    FailureDetector, Heartbeat, Ignored, IgnoredCounts, Level, OwnHealth, OwnReading, Reading,
    Settings,
};
use mainstay_leadership::LastEntry;
use mainstay_peer::{
    link::sample_buffer::SampleBuffer,
    message::{FaultReport, HeartbeatRequest, LinkReport},
};
use mainstay_world::{self as world, Instant};
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::info;

use crate::health::placement_reports::PlacementReports;

/// The maximum age of a heartbeat from which the state of its sender's disk and links is used.
const HEALTH_AGE_MAX: Duration = Duration::from_secs(1);

/// After this many consecutive heartbeats from an older incarnation, that one is accepted as the
/// living one: a new process has a smaller number if the wall clock was set back.
const OLD_INCARNATIONS_MAX: u32 = 20;

/// How this node judges the others, and its own health.
#[derive(Debug, Clone, PartialEq)]
pub struct DetectorStatus {
    /// The state of the detector.
    pub own: OwnReading,
    /// The health of this node.
    pub own_health: OwnHealth,
    /// The age of the oldest unfinished sync from which on a leader hands over.
    pub stall_budget: Duration,
    /// Every peer, in the order of their ids.
    pub peers: Vec<Reading>,
}

/// The parts of a peer's newest heartbeat that decisions use.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PeerHealth {
    pub(crate) at: Instant,
    pub(crate) incarnation: u64,
    pub(crate) term: u64,
    pub(crate) leads: bool,
    pub(crate) last: LastEntry,
    pub(crate) oldest_sync: Duration,
    pub(crate) lag: Duration,
    pub(crate) faults: FaultReport,
    pub(crate) links: LinkReport,
}

impl PeerHealth {
    /// Whether this heartbeat is recent enough to judge the peer's disk and links by it.
    pub(crate) fn is_recent(&self) -> bool {
        self.at.elapsed() < HEALTH_AGE_MAX
    }
}

/// The detector of a node, shared by its tasks.
#[derive(Clone)]
pub(crate) struct PeerMonitor(Arc<PeerMonitorShared>);

/// A leader that has claimed leadership itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct LeaderClaim {
    pub(crate) term: u64,
    pub(crate) leader: u64,
}

struct PeerMonitorShared {
    origin: Instant,
    claims: watch::Sender<LeaderClaim>,
    /// The newest term in which this node has ended the leader lease.
    ended_lease: watch::Sender<Option<u64>>,
    incarnation: u64,
    sent: AtomicU64,
    placement_reports: PlacementReports,
    timer_delays: SampleBuffer,
    state: Mutex<PeerMonitorState>,
}

struct PeerMonitorState {
    detector: FailureDetector,
    own: OwnHealth,
    peer_health: BTreeMap<u64, PeerHealth>,
    old_incarnations: BTreeMap<u64, u32>,
    last_append: Option<Instant>,
    last_append_term: u64,
}

impl PeerMonitor {
    /// A monitor that watches no peer yet. The wall clock supplies this process's incarnation
    /// number.
    pub(crate) fn new() -> Self {
        let settings = Settings { tick: world::ALIGNMENT, ..Settings::default() };
        let detector = FailureDetector::new(settings, Duration::ZERO)
            .expect("the settings do not contradict themselves");
        Self(Arc::new(PeerMonitorShared {
            origin: Instant::now(),
            claims: watch::Sender::new(LeaderClaim::default()),
            ended_lease: watch::Sender::new(None),
            incarnation: world::wall_clock_ms(),
            sent: AtomicU64::new(0),
            placement_reports: PlacementReports::default(),
            timer_delays: SampleBuffer::default(),
            state: Mutex::new(PeerMonitorState {
                detector,
                own: OwnHealth::default(),
                peer_health: BTreeMap::new(),
                old_incarnations: BTreeMap::new(),
                last_append: None,
                last_append_term: 0,
            }),
        }))
    }

    /// Makes the failure detector watch exactly these `peers`, and forgets all others.
    pub(crate) fn watch_only(&self, peers: impl Iterator<Item = u64>) {
        let now = self.now();
        let peers: Vec<u64> = peers.collect();
        let mut state = self.0.state.lock();
        let watched: Vec<u64> = state.detector.readings(now).map(|reading| reading.peer).collect();
        for gone in watched.into_iter().filter(|id| !peers.contains(id)) {
            state.detector.forget(gone);
            state.peer_health.remove(&gone);
            state.old_incarnations.remove(&gone);
        }
        for peer in peers {
            if let Err(error) = state.detector.watch(peer, now) {
                tracing::warn!(%error, "the failure detector cannot watch a member");
            }
        }
    }

    /// Feeds a heartbeat of `peer` to the failure detector, and keeps what it reports about the
    /// peer's health and its claim to lead. A heartbeat that the detector rejects is ignored.
    ///
    /// Returns whether other tasks should be woken: the peer is new, has restarted, is heard again,
    /// or has just seen its leader crash.
    pub(crate) fn on_heartbeat(
        &self,
        peer: u64,
        beat: &HeartbeatRequest,
        faults: FaultReport,
        links: LinkReport,
    ) -> bool {
        let now = self.now();
        let heartbeat = Heartbeat {
            incarnation: beat.incarnation,
            sequence: beat.sequence,
            period: Duration::from_millis(beat.period_ms),
            oldest_sync_age: Duration::from_millis(beat.oldest_sync_ms),
            scheduling_lag: Duration::from_millis(beat.lag_ms),
        };
        let mut state = self.0.state.lock();
        let mut heard = state.detector.heartbeat(peer, &heartbeat, now);
        // An incarnation number is the wall-clock time at which the peer's process started. The
        // detector rejects a lower number than it has seen, as a delayed heartbeat of an earlier
        // process.
        if matches!(heard, Err(Ignored::OldIncarnation { .. })) {
            let in_a_row = state.old_incarnations.entry(peer).or_default();
            *in_a_row += 1;
            // So many in a row mean that the peer has restarted with its clock set back. The
            // detector must forget the higher number to accept its heartbeats again.
            if *in_a_row >= OLD_INCARNATIONS_MAX {
                state.detector.forget(peer);
                let _watched = state.detector.watch(peer, now);
                heard = state.detector.heartbeat(peer, &heartbeat, now);
            }
        }
        let Ok(heard) = heard else { return false };
        state.old_incarnations.remove(&peer);
        let health = PeerHealth {
            at: Instant::now(),
            incarnation: beat.incarnation,
            term: beat.term,
            leads: beat.leads,
            last: beat.last,
            oldest_sync: heartbeat.oldest_sync_age,
            lag: heartbeat.scheduling_lag,
            faults,
            links,
        };
        let before = state.peer_health.insert(peer, health);
        if beat.leads {
            self.note_claim(LeaderClaim { term: beat.term, leader: peer });
        }
        let was_suspected = heard.was > Level::Alive;
        if was_suspected {
            info!(peer, silence_ms = heard.silence.as_millis(), "a peer is heard again");
        }
        let had_seen_crash = before.is_some_and(|before| before.links.has_seen_crash);
        let reports_new_crash = links.has_seen_crash && !had_seen_crash;
        reports_new_crash || heard.new_incarnation || heard.was != Level::Alive
    }

    /// Records that a peer claims to lead, unless a claim for the same or a later term is known.
    pub(crate) fn note_claim(&self, claim: LeaderClaim) {
        self.0.claims.send_if_modified(|newest| {
            let is_newer = claim.term > newest.term;
            if is_newer {
                *newest = claim;
            }
            is_newer
        });
    }

    /// A receiver of the claim to leadership with the highest term that a peer has made.
    pub(crate) fn claims(&self) -> watch::Receiver<LeaderClaim> {
        self.0.claims.subscribe()
    }

    /// Records that this node has ended the lease of the leader of `term`.
    pub(crate) fn lease_ended(&self, term: u64) {
        self.0.ended_lease.send_replace(Some(term));
    }

    /// A receiver of the newest term in which this node has ended the leader's lease early.
    pub(crate) fn ended_lease(&self) -> watch::Receiver<Option<u64>> {
        self.0.ended_lease.subscribe()
    }

    /// Records an append from `peer`, the leader of `term`, as a sign that it is alive.
    pub(crate) fn append_arrived(&self, peer: u64, term: u64) {
        let now = self.now();
        let mut state = self.0.state.lock();
        state.last_append = Some(Instant::now());
        state.last_append_term = term;
        state.detector.contact(peer, now);
    }

    /// When the last append arrived.
    pub(crate) fn last_append(&self) -> Option<Instant> {
        self.0.state.lock().last_append
    }

    /// The term of the last append; 0 before the first.
    pub(crate) fn last_append_term(&self) -> u64 {
        self.0.state.lock().last_append_term
    }

    /// Passes this node's `own` health to the failure detector, and logs every change in the
    /// detector's judgement of a peer. Returns how soon this should be called again.
    pub(crate) fn check(&self, own: OwnHealth) -> Duration {
        let now = self.now();
        let mut state = self.0.state.lock();
        state.own = own;
        state.detector.own_health(own, now);
        loop {
            let poll = state.detector.poll(now);
            let Some(change) = poll.change else {
                return poll.ask_again_at.saturating_sub(now);
            };
            let silence_ms = change.silence.as_millis();
            info!(
                peer = change.peer,
                from = change.from.as_str(),
                to = change.to.as_str(),
                phi = change.phi,
                silence_ms,
                "the failure detector changed its judgement of a peer"
            );
        }
    }

    /// How strongly `peer` is suspected to have failed; `None` if it is not watched.
    pub(crate) fn level(&self, peer: u64) -> Option<Level> {
        self.0.state.lock().detector.level(peer, self.now())
    }

    /// The failure detector's figures about `peer`; `None` if it is not watched.
    pub(crate) fn reading(&self, peer: u64) -> Option<Reading> {
        self.0.state.lock().detector.reading(peer, self.now())
    }

    /// The newest heartbeat of a peer.
    pub(crate) fn peer_health(&self, peer: u64) -> Option<PeerHealth> {
        self.0.state.lock().peer_health.get(&peer).copied()
    }

    /// When `leader` last said in a heartbeat that it does not lead, in `term` or a later one.
    /// `None` unless its newest heartbeat says so.
    pub(crate) fn denied_at(&self, leader: u64, term: u64) -> Option<Instant> {
        let health = self.peer_health(leader)?;
        (!health.leads && health.term >= term).then_some(health.at)
    }

    /// The health of this node.
    pub(crate) fn own_health(&self) -> OwnHealth {
        self.0.state.lock().own
    }

    /// A snapshot of the detector's state, for display.
    pub(crate) fn report(&self, stall_budget: Duration) -> DetectorStatus {
        let state = self.0.state.lock();
        DetectorStatus {
            own: state.detector.own_reading(),
            own_health: state.own,
            stall_budget,
            peers: state.detector.readings(self.now()).collect(),
        }
    }

    /// Heartbeats that were counted but not used, by peer.
    pub(crate) fn ignored(&self) -> BTreeMap<u64, IgnoredCounts> {
        let state = self.0.state.lock();
        state.detector.readings(self.now()).map(|reading| (reading.peer, reading.ignored)).collect()
    }

    /// Heartbeats sent so far, to all peers in total.
    pub(crate) fn sent(&self) -> u64 {
        self.0.sent.load(Ordering::Relaxed)
    }

    /// Counts a heartbeat to one peer.
    pub(crate) fn count_sent(&self) {
        self.0.sent.fetch_add(1, Ordering::Relaxed);
    }

    /// What the members report about their latencies and the preferred zone.
    pub(crate) fn placement_reports(&self) -> &PlacementReports {
        &self.0.placement_reports
    }

    /// The newest delays of this node's timers.
    pub(crate) fn timer_delays(&self) -> &SampleBuffer {
        &self.0.timer_delays
    }

    /// The number by which peers tell this run of the process from earlier ones.
    pub(crate) fn incarnation(&self) -> u64 {
        self.0.incarnation
    }

    /// The time on the failure detector's clock, which starts when this monitor is created.
    fn now(&self) -> Duration {
        self.0.origin.elapsed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn beat(incarnation: u64, sequence: u64) -> HeartbeatRequest {
        HeartbeatRequest {
            incarnation,
            sequence,
            period_ms: 50,
            oldest_sync_ms: 0,
            lag_ms: 0,
            term: 3,
            leads: true,
            last: LastEntry { term: 3, index: 9 },
            election: None,
        }
    }

    #[test]
    fn only_members_are_watched_and_their_newest_heartbeat_is_kept() {
        let detector = PeerMonitor::new();
        detector.watch_only([2, 3].into_iter());
        detector.on_heartbeat(2, &beat(7, 1), FaultReport::default(), LinkReport::default());
        detector.on_heartbeat(9, &beat(7, 1), FaultReport::default(), LinkReport::default());
        assert_eq!(detector.level(2), Some(Level::Alive));
        assert_eq!(detector.level(3), Some(Level::Unheard));
        assert_eq!(detector.level(9), None);
        let peer_health = detector.peer_health(2).expect("it was heard");
        assert_eq!(
            (peer_health.term, peer_health.leads, peer_health.last),
            (3, true, LastEntry { term: 3, index: 9 })
        );
        detector.watch_only([3].into_iter());
        assert!(detector.peer_health(2).is_none() && detector.level(2).is_none());
    }

    #[test]
    fn a_new_process_is_accepted_even_if_its_wall_clock_was_set_back() {
        let detector = PeerMonitor::new();
        detector.watch_only([2].into_iter());
        detector.on_heartbeat(2, &beat(100, 1), FaultReport::default(), LinkReport::default());
        for sequence in 1..=u64::from(OLD_INCARNATIONS_MAX) {
            detector.on_heartbeat(
                2,
                &beat(50, sequence),
                FaultReport::default(),
                LinkReport::default(),
            );
        }
        let reading = detector.reading(2).expect("it is watched");
        assert_eq!((reading.incarnation, reading.heartbeats), (50, 1));
    }
}
