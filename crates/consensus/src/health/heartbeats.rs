//! Sends heartbeats to every other node.
//!
//! A heartbeat is a call: its response reports the peer's state and bounds how stale this node's
//! store may be. A node whose storage failed for good sends none, because it can neither vote nor
//! lead, and the others detect missing heartbeats fastest. Heartbeats also report that the disk is
//! nearly full, how many voters the node does not hear, how many of its links are lossy, that its
//! leader has crashed, and that a leader's write gate is closed.
//!
//! On a leader this task also triggers openraft's heartbeats, which renew the leader lease. So both
//! kinds leave in one write, and openraft's timer, which fires five times a period, can be off.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use mainstay_failure_detector::Level;
use mainstay_peer::{
    link::PeerLink,
    membership::quorum::has_quorum,
    message::{
        DiskPressure, Election, FaultReport, HeartbeatRequest, LinkReport, PeerRequest,
        PeerResponse,
    },
};
use mainstay_world::{self as world, Instant, whole_ms};
use openraft::{ServerState, async_runtime::WatchReceiver as _};

use crate::{
    health::{
        apply_lag::ApplyLag,
        failure_detection::{LeaderClaim, PeerMonitor},
        heartbeat_schedule::HeartbeatSchedule,
        log_health::LogHealth,
    },
    retention::disk_space::DiskSpace,
    status::{election_history::ElectionHistory, known_leader::KnownLeader},
    task_context::NodeContext,
};

/// For how long after an election its winner reports the cause.
const REPORT_FOR: Duration = Duration::from_secs(2);

pub(crate) struct HeartbeatTask {
    pub(crate) node: NodeContext,
    pub(crate) disk_space: DiskSpace,
    pub(crate) detector: PeerMonitor,
    pub(crate) elections: ElectionHistory,
    pub(crate) apply_lag: ApplyLag,
    pub(crate) log_health: Arc<LogHealth>,
    pub(crate) period: Duration,
}

/// The term of the election that heartbeats report, and since when they do.
struct Reporting {
    term: u64,
    since: Instant,
}

impl HeartbeatTask {
    /// Sends a round of heartbeats in each period, until this node's storage fails. Each round also
    /// updates the timeouts and samples the progress of the log. On a leader it triggers Raft's own
    /// heartbeats, too.
    pub(crate) async fn run(self) {
        let NodeContext { raft, storage, peers, .. } = &self.node;
        let storage_failure = storage.failure();
        let server = raft.server_metrics();
        let mut leader_changes = self.node.leadership.clone();
        let mut ended_lease = self.detector.ended_lease();
        let mut schedule = HeartbeatSchedule::new(self.period);
        let mut reporting = None;
        let mut next_round = Instant::now();
        while storage_failure.borrow().is_none() {
            let leadership = *leader_changes.borrow_and_update();
            let election = self.election_to_report(&mut reporting);
            let faults = FaultReport {
                disk_pressure: self.disk_pressure(leadership),
                unheard: peers.unheard_voters(),
            };
            // A follower that finds its leader crashed ends the leader's lease early, so that it
            // may vote. It reports the crash to the others for as long as the leader still looks
            // crashed.
            let has_ended_lease = *ended_lease.borrow_and_update() == Some(leadership.term);
            let links = LinkReport {
                lossy: peers.lossy_links(),
                has_seen_crash: has_ended_lease
                    && leadership.leader.is_some_and(|leader| peers.links.has_crashed(leader)),
                is_gate_closed: leadership.leads && self.is_closed_primary(),
            };
            let beat = self.heartbeat(leadership, election);
            let oldest_sync = Duration::from_millis(beat.oldest_sync_ms);
            // The timeouts adapt to the measured disk and network times.
            peers.links.own_times.observe_disk(oldest_sync, beat.last.index);
            peers.update_timeouts(leadership.leader, |link| {
                self.unanswered_heartbeat_age(leadership, link)
            });
            // Tracks how far applying lags behind the commit index. A follower does so too: if it
            // is elected, this sample bounds the staleness of its store until the next round.
            let committed = self.node.committed_index();
            self.apply_lag.record(Instant::now(), committed, self.node.applied_index());
            self.log_health.sample();
            // Raft's heartbeats are triggered just before `send_round`, so that they share a socket
            // write with the heartbeats of this task.
            if server.borrow_watched().state == ServerState::Leader {
                // Skipped if openraft's queue is full: the other heartbeats must not wait for it.
                let _queued = raft.trigger().heartbeat().now_or_never();
            }
            let is_calm = !links.has_seen_crash && self.is_calm_follower(leadership, &beat, faults);
            let round = schedule.begin_round(Instant::now(), is_calm);
            self.send_round(&mut schedule, leadership, &beat, faults, links);
            // Keeps the period on average, without catching up after a pause.
            next_round = world::aligned((next_round + round).max(Instant::now()), round);
            // The next round starts early if leadership changes while this node sends at the slow
            // rate, or if this node has just found its leader crashed.
            tokio::select! {
                biased;
                () = world::sleep_until(next_round) => {}
                Ok(()) = leader_changes.changed(), if schedule.is_slowed() => {
                    next_round = Instant::now();
                }
                Ok(()) = ended_lease.changed() => next_round = Instant::now(),
            }
        }
    }

    /// The election to announce in this node's heartbeats: the newest one that this node has won.
    /// It is announced for [`REPORT_FOR`], even if leadership is lost meanwhile, because no other
    /// node knows why it was held. `reporting` keeps its term and the start of that time.
    fn election_to_report(&self, reporting: &mut Option<Reporting>) -> Option<Election> {
        let election = self.elections.newest_won()?;
        // A newer election restarts the time.
        reporting.take_if(|reporting| reporting.term != election.term);
        let starting_now = Reporting { term: election.term, since: Instant::now() };
        let reported_for = reporting.get_or_insert(starting_now).since.elapsed();
        (reported_for < REPORT_FOR).then_some(election)
    }

    /// Whether this site is the primary, and this node's write gate is closed nevertheless. The
    /// followers know the site's role from the log, but not how this node's calls to the archive and
    /// the witness have ended.
    fn is_closed_primary(&self) -> bool {
        let store = &self.node.store;
        store.gate().rules().is_primary(&store.site()) && !store.is_gate_open()
    }

    /// Whether this node may send fewer heartbeats: it hears a leader on time, has no faults to
    /// report, and its disk is fast. A node with a slow disk keeps the full rate, because its peers
    /// learn the sync times from its heartbeats.
    fn is_calm_follower(
        &self,
        leadership: KnownLeader,
        beat: &HeartbeatRequest,
        faults: FaultReport,
    ) -> bool {
        let leader = leadership.leader.and_then(|leader| self.detector.peer_health(leader));
        let hears_leader =
            leader.is_some_and(|leader| leader.leads && leader.at.elapsed() < self.period * 5 / 2);
        let usual_sync = self.node.peers.links.own_times.sync().unwrap_or_default();
        let slowest_sync = usual_sync.max(Duration::from_millis(beat.oldest_sync_ms));
        hears_leader && faults == FaultReport::default() && slowest_sync < self.period / 2
    }

    /// The age of this leader's oldest unanswered heartbeat on `link`, as a lower bound on the
    /// round trip. It reveals a sudden slowdown before the first slow response arrives, so the
    /// timeouts can grow before the leader rejects writes.
    ///
    /// Zero if this node does not lead, the age is at most one period, or the peer seems down.
    fn unanswered_heartbeat_age(&self, leadership: KnownLeader, link: &PeerLink) -> Duration {
        if !leadership.leads {
            return Duration::ZERO;
        }
        let Some(answered) = link.last_heartbeat().sent_at else { return Duration::ZERO };
        // The first unanswered heartbeat left one period after the last answered one.
        let age = answered.elapsed().saturating_sub(self.period);
        // A peer whose own heartbeats still arrive is slow to reach, and not down.
        let is_heard = || {
            let reported = self.detector.peer_health(link.node_id);
            reported.is_some_and(|health| health.at.elapsed() < age / 2)
        };
        if age > self.period && link.is_healthy() && is_heard() { age } else { Duration::ZERO }
    }

    /// A heartbeat with the current state of this node. Its sequence and period are filled in
    /// later, for each peer.
    fn heartbeat(&self, leadership: KnownLeader, election: Option<Election>) -> HeartbeatRequest {
        HeartbeatRequest {
            incarnation: self.detector.incarnation(),
            sequence: 0,
            period_ms: 0,
            oldest_sync_ms: self.node.storage.progress().oldest_unfinished.map_or(0, whole_ms),
            lag_ms: whole_ms(self.detector.own_health().scheduling_lag),
            term: leadership.term,
            leads: leadership.leads,
            last: self.node.last_entry(),
            election,
        }
    }

    /// Finds out whether a quorum of the voters has free disk space, by this node's disk and the
    /// heartbeats of the others, and updates which writes this node accepts. Returns the shortage
    /// to report in its own heartbeats.
    fn disk_pressure(&self, leadership: KnownLeader) -> DiskPressure {
        let Self { node, disk_space, detector, .. } = self;
        let own_id = node.peers.node_id;
        let is_own_nearly_full = disk_space.is_nearly_full();
        let is_nearly_full = |id| {
            if id == own_id {
                return is_own_nearly_full;
            }
            let health = detector.peer_health(id);
            health.is_some_and(|health| health.faults.disk_pressure.is_nearly_full)
        };
        let responds = |id| id == own_id || detector.level(id) == Some(Level::Alive);
        let membership = node.membership();
        // If no voter's disk is nearly full, this is true even when too few voters respond, so that
        // an outage is not mistaken for a lack of disk space.
        let has_quorum_with_space = !membership.voter_ids().any(is_nearly_full)
            || has_quorum(membership.voter_sets(), |id| !is_nearly_full(id) && responds(id));
        disk_space.check(leadership.leads, has_quorum_with_space)
    }

    /// Sends `beat` to each peer for which a heartbeat is due, and records the responses in the
    /// background. `faults` and `links` are attached if they report something.
    fn send_round(
        &self,
        schedule: &mut HeartbeatSchedule,
        leadership: KnownLeader,
        beat: &HeartbeatRequest,
        faults: FaultReport,
        links: LinkReport,
    ) {
        let now = Instant::now();
        for link in self.node.peers.links.all() {
            let is_leader = leadership.leader == Some(link.node_id);
            let Some(due) = schedule.take(now, link.node_id, is_leader) else { continue };
            self.detector.count_sent();
            let period_ms = whole_ms(due.period);
            let beat = HeartbeatRequest { sequence: due.sequence, period_ms, ..beat.clone() };
            let call = if links != LinkReport::default() {
                PeerRequest::HeartbeatWithLinks(beat, faults, links)
            } else if faults != FaultReport::default() {
                PeerRequest::HeartbeatWithFaults(beat, faults)
            } else {
                PeerRequest::Heartbeat(beat)
            };
            let detector = self.detector.clone();
            #[expect(clippy::disallowed_methods, reason = "a task for one call")]
            world::spawn(async move {
                let sent_at = Instant::now();
                let Ok(PeerResponse::Heartbeat(pong)) = link.control.call(&call).await else {
                    return link.record_failure();
                };
                link.record(sent_at, pong);
                // A node that nobody can dial learns of a new leader in no other way.
                if pong.leads && pong.term > leadership.term {
                    detector.note_claim(LeaderClaim { term: pong.term, leader: link.node_id });
                }
            });
        }
    }
}
