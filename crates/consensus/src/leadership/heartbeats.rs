//! Sends heartbeats to every other node.
//!
//! A heartbeat is a call: its response reports the peer's state and bounds how stale this node's
//! store may be. A node whose storage failed for good sends none, because it can neither vote nor
//! lead, and the others detect missing heartbeats fastest. Heartbeats also report that the disk is
//! nearly full, how many voters the node does not hear, how many of its links are lossy, and that
//! its leader has crashed.
//!
//! On a leader this task also triggers openraft's heartbeats, which renew the leader lease. So both
//! kinds leave in one write, and openraft's timer, which fires five times a period, can be off.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use mainstay_failure_detector::Level;
use mainstay_peer::{
    link::PeerLink,
    message::{
        DiskPressure, Election, FaultReport, HeartbeatRequest, LinkReport, PeerRequest,
        PeerResponse, cause_for_peer,
    },
    peers::Peers,
    quorum::has_quorum,
};
use mainstay_replica::versions::{FAULT_REPORTS_SINCE, LINK_REPORTS_SINCE};
use mainstay_world::{self as world, Instant, whole_ms};
use openraft::{ServerState, async_runtime::WatchReceiver as _};

use crate::{
    apply_lag::ApplyLag,
    leader::KnownLeader,
    leadership::{
        election_history::ElectionHistory,
        failure_detection::{LeaderClaim, PeerMonitor},
        heartbeat_schedule::HeartbeatSchedule,
        log_health::LogHealth,
    },
    log::disk_space::DiskSpace,
    node_handle::NodeHandle,
};

/// For how long after an election its winner reports the cause.
const REPORT_FOR: Duration = Duration::from_secs(2);

pub(crate) struct HeartbeatTask {
    pub(crate) node: NodeHandle,
    pub(crate) disk_space: DiskSpace,
    pub(crate) detector: PeerMonitor,
    pub(crate) elections: ElectionHistory,
    pub(crate) apply_lag: ApplyLag,
    pub(crate) log_health: LogHealth,
    pub(crate) period: Duration,
}

impl HeartbeatTask {
    /// Sends heartbeats for as long as the node can vote.
    pub(crate) async fn run(self) {
        let failure = self.node.storage.failure();
        let server = self.node.raft.server_metrics();
        let mut changes = self.node.leadership.clone();
        let mut ended_lease = self.detector.ended_lease();
        let mut schedule = HeartbeatSchedule::new(self.period);
        let mut won: Option<(u64, Instant)> = None;
        let mut next = Instant::now();
        while failure.borrow().is_none() {
            let leadership = *changes.borrow_and_update();
            // Reported by the winner even if it has lost leadership since: no other node knows the
            // cause.
            let newest = self.elections.newest_won();
            let reported = newest.filter(|newest| {
                let since = match won {
                    Some((term, since)) if term == newest.term => since,
                    _ => Instant::now(),
                };
                won = Some((newest.term, since));
                since.elapsed() < REPORT_FOR
            });

            let faults = FaultReport {
                disk_pressure: self.disk_pressure(leadership),
                unheard: self.node.peers.unheard_voters(),
            };
            let has_ended_lease = *ended_lease.borrow_and_update() == Some(leadership.term);
            let links = LinkReport {
                lossy: self.node.peers.lossy_links(),
                has_seen_crash: has_ended_lease
                    && leadership.leader.is_some_and(|id| self.node.peers.links.has_crashed(id)),
            };
            let beat = self.heartbeat(leadership, reported);
            let peers = &self.node.peers;
            peers
                .links
                .own_times
                .observe_disk(Duration::from_millis(beat.oldest_sync_ms), beat.last.1);
            peers.update_timeouts(leadership.leader, |link| self.open_round_trip(leadership, link));
            self.sample_commit();
            self.log_health.sample();
            // Before the tasks of `beat` start, so that its calls are queued together with theirs.
            if server.borrow_watched().state == ServerState::Leader {
                // Skipped if openraft's queue is full: the other heartbeats must not wait for it.
                let _queued = self.node.raft.trigger().heartbeat().now_or_never();
            }
            let is_calm = !links.has_seen_crash && self.is_calm_follower(leadership, &beat, faults);
            let round = schedule.begin_round(Instant::now(), is_calm);
            self.beat(&mut schedule, leadership, &beat, (faults, links));
            // Keeps the period on average, without catching up after a pause.
            next = world::aligned((next + round).max(Instant::now()), round);
            tokio::select! {
                biased;
                () = world::sleep_until(next) => {}
                Ok(()) = changes.changed(), if schedule.is_slowed() => next = Instant::now(),
                Ok(()) = ended_lease.changed() => next = Instant::now(),
            }
        }
    }

    /// Whether this node hears a leader on time and has nothing to report. The others measure a
    /// slow disk by its heartbeats, so they need all of them.
    fn is_calm_follower(
        &self,
        leadership: KnownLeader,
        beat: &HeartbeatRequest,
        faults: FaultReport,
    ) -> bool {
        let leader = leadership.leader.and_then(|leader| self.detector.peer_health(leader));
        let usual_sync = self.node.peers.links.own_times.sync().unwrap_or_default();
        leader.is_some_and(|leader| leader.leads && leader.at.elapsed() < self.period * 5 / 2)
            && faults == FaultReport::default()
            && usual_sync.max(Duration::from_millis(beat.oldest_sync_ms)) < self.period / 2
    }

    /// For how long a leader's heartbeat has been under way to a peer whose own heartbeats still
    /// arrive. When the round trip leaps, that shows it before the first response does, and so the
    /// leader does not reject writes in between.
    fn open_round_trip(&self, leadership: KnownLeader, link: &PeerLink) -> Duration {
        if !leadership.leads {
            return Duration::ZERO;
        }
        let Some(answered) = link.last_heartbeat().sent_at else { return Duration::ZERO };
        let open_for = answered.elapsed().saturating_sub(self.period);
        let is_heard = || {
            let reported = self.detector.peer_health(link.node_id);
            reported.is_some_and(|health| health.at.elapsed() < open_for / 2)
        };
        if open_for > self.period && link.is_healthy() && is_heard() {
            open_for
        } else {
            Duration::ZERO
        }
    }

    fn sample_commit(&self) {
        let metrics = self.node.raft.data_metrics();
        let committed = metrics.borrow_watched().cluster_committed.map_or(0, |last| last.index);
        let applied = *self.node.store.applied_index().borrow();
        self.apply_lag.record(Instant::now(), committed, applied);
    }

    /// The state of this node; the sequence and the period are set for each peer.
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

    /// Checks the space on this node's disk, and on those of the others as they report it.
    fn disk_pressure(&self, leadership: KnownLeader) -> DiskPressure {
        let Self { node, disk_space, detector, .. } = self;
        let Peers { node_id, membership, .. } = &node.peers;
        let is_own_nearly_full = disk_space.is_nearly_full();
        let is_nearly_full = |id| {
            if id == *node_id {
                is_own_nearly_full
            } else {
                detector
                    .peer_health(id)
                    .is_some_and(|peer_health| peer_health.faults.disk_pressure.is_nearly_full)
            }
        };
        let responds = |id| id == *node_id || detector.level(id) == Some(Level::Alive);
        let membership = Arc::clone(&membership.borrow());
        let voters = membership.voter_sets();
        // Without a shortage of disk space, a missing quorum has another cause.
        let has_space = !membership.voter_ids().any(is_nearly_full)
            || has_quorum(voters, |id| !is_nearly_full(id) && responds(id));
        disk_space.check(leadership.leads, has_space)
    }

    fn beat(
        &self,
        schedule: &mut HeartbeatSchedule,
        leadership: KnownLeader,
        beat: &HeartbeatRequest,
        (faults, links): (FaultReport, LinkReport),
    ) {
        let now = Instant::now();
        for link in self.node.peers.links.all() {
            let leads = leadership.leader == Some(link.node_id);
            let Some(due) = schedule.take(now, link.node_id, leads) else { continue };
            self.detector.count_sent();
            let (sequence, period_ms) = (due.sequence, whole_ms(due.period));
            let mut beat = HeartbeatRequest { sequence, period_ms, ..beat.clone() };
            let protocol = self.node.peers.links.peer_versions().protocol(link.node_id);
            if let Some(election) = &mut beat.election {
                election.cause = cause_for_peer(election.cause, protocol);
            }
            let call = if links != LinkReport::default() && protocol >= LINK_REPORTS_SINCE {
                PeerRequest::HeartbeatWithLinks(beat, faults, links)
            } else if faults != FaultReport::default() && protocol >= FAULT_REPORTS_SINCE {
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
