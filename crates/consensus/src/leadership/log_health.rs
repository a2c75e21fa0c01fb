//! Judges the path that a write takes: to the leader, into a quorum's logs, and into this node's store.
//!
//! Heartbeats have a connection of their own and are small, so they prove none of that. The evidence
//! here is the end of the leader's log, which each heartbeat carries, compared with what has been
//! replicated and applied. It is sampled a few times a second, so writes cost nothing here.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use mainstay_peer::{
    link::PeerLink,
    message::{ElectionCause, PeerRequest},
    quorum::has_quorum,
};
use mainstay_world::{self as world, Instant, planted, whole_ms};
use openraft::async_runtime::WatchReceiver as _;
use tracing::{info, warn};

use crate::{
    leader::KnownLeader,
    leadership::{
        failure_detection::PeerMonitor,
        log_progress::{FollowerProgress, FollowerSample, LogEnds},
    },
    node_handle::NodeHandle,
    status::{LogFault, ReplicationFailure},
};

/// The least time between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(190);

/// Why a leader whose heartbeats are acknowledged should give way, and to whom.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Resignation {
    pub(crate) cause: ElectionCause,
    /// Voters that form a quorum without this leader, those with the longest log first.
    pub(crate) successors: Vec<u64>,
}

/// The judgement of one node; clones share it.
#[derive(Clone)]
pub(crate) struct LogHealth(Arc<Shared>);

struct Shared {
    node: NodeHandle,
    detector: PeerMonitor,
    started_at: Instant,
    state: Mutex<State>,
}

struct State {
    next_sample: Instant,
    ends: LogEnds,
    /// The applied index, and since when it has not changed.
    applied: (u64, Instant),
    recovery: Recovery,
    logged_fault: Option<LogFault>,
    /// The rest is empty unless this node leads in `term`.
    term: u64,
    followers: BTreeMap<u64, FollowerProgress>,
    failures: Vec<ReplicationFailure>,
    resignation: Option<Resignation>,
}

/// After its start or a time without a leader, a node is not ready until the log has reached it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Recovery {
    AwaitsLeader,
    AwaitsEntry(u64),
    Done,
}

impl LogHealth {
    pub(crate) fn new(node: NodeHandle, detector: PeerMonitor) -> Self {
        let now = Instant::now();
        let state = Mutex::new(State {
            next_sample: now,
            ends: LogEnds::default(),
            applied: (0, now),
            recovery: Recovery::AwaitsLeader,
            logged_fault: None,
            term: 0,
            followers: BTreeMap::new(),
            failures: Vec::new(),
            resignation: None,
        });
        Self(Arc::new(Shared { node, detector, started_at: now, state }))
    }

    /// Takes a sample if one is due, and logs what has changed.
    pub(crate) fn sample(&self) {
        let (shared, now, mut state) = (&self.0, Instant::now(), self.lock());
        if now < state.next_sample {
            return;
        }
        state.next_sample = now + SAMPLE_INTERVAL;
        let leadership = *shared.node.leadership.borrow();
        if let Some(end) = shared.leader_end(leadership) {
            state.ends.observe(now, end, shared.lag_max());
        }
        if shared.applied() != state.applied.0 {
            state.applied = (shared.applied(), now);
        }
        if !shared.has_contact(leadership) {
            state.recovery = Recovery::AwaitsLeader;
        }
        shared.watch_followers(&mut state, leadership, now);
        shared.test_forwarding(leadership);
        let responds = leadership.leads
            || shared.leader_link(leadership).is_some_and(|link| link.claims_to_lead());
        if responds {
            let fault = shared.fault(&mut state, leadership);
            log_fault(&mut state.logged_fault, fault);
        }
    }

    /// Why requests to this node would wait for long, provided that it knows a leader with a quorum.
    pub(crate) fn fault(&self, leadership: KnownLeader) -> Option<LogFault> {
        self.0.fault(&mut self.lock(), leadership)
    }

    /// Whether the log of a member reaches as far as it should, so that it could help to commit.
    pub(crate) fn keeps_up(&self, id: u64, leadership: KnownLeader) -> bool {
        let (shared, state) = (&self.0, self.lock());
        planted!(shared.node.buggify, ToleranceIgnoresLog, return true);
        let (last, oldest_sync) = if id == shared.node.peers.node_id {
            if shared.gets_no_appends(leadership) {
                return false;
            }
            let oldest_sync = shared.node.storage.progress().oldest_unfinished;
            (shared.own_end().max(shared.applied()), oldest_sync.unwrap_or_default())
        } else {
            let reported = shared.detector.peer_health(id);
            let (last, oldest_sync) =
                reported.map(|health| (health.last.1, health.oldest_sync)).unwrap_or_default();
            (last.max(shared.matched(id).unwrap_or(0)), oldest_sync)
        };
        last >= state.ends.overdue()
            && oldest_sync < shared.lag_max()
            && state.failures.iter().all(|failure| failure.member != id)
    }

    /// The running members to which this leader cannot send its log.
    pub(crate) fn replication_failures(&self) -> Vec<ReplicationFailure> {
        self.lock().failures.clone()
    }

    /// Whether this leader should give way, as of the last sample in `term`.
    pub(crate) fn resignation(&self, term: u64) -> Option<Resignation> {
        let state = self.lock();
        state.resignation.clone().filter(|_resignation| state.term == term)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Shared {
    fn fault(&self, state: &mut State, leadership: KnownLeader) -> Option<LogFault> {
        if self.gets_no_appends(leadership) {
            return Some(LogFault::NoAppends);
        }
        let cannot_forward = |link: PeerLink| {
            let since = link.forward.connection_failures().failing_since();
            since.is_some_and(|since| since.elapsed() >= link.times().timeouts().append())
        };
        if self.leader_link(leadership).is_some_and(cannot_forward) {
            return Some(LogFault::CannotForward);
        }
        let (applied, committed) = (self.applied(), self.committed(leadership));
        if applied < state.ends.overdue() {
            let (sampled, unchanged_since) = state.applied;
            let is_stuck = applied == sampled && unchanged_since.elapsed() >= self.lag_max();
            return Some(match committed {
                Some(committed) if committed <= applied => LogFault::NotCommitting,
                _ if is_stuck => LogFault::Stuck,
                _ => LogFault::Behind,
            });
        }
        if state.recovery == Recovery::AwaitsLeader && self.has_contact(leadership) {
            // A leader that has not responded to this node yet has said it with its appends.
            state.recovery = Recovery::AwaitsEntry(committed.unwrap_or_else(|| self.own_commit()));
        }
        if matches!(state.recovery, Recovery::AwaitsEntry(index) if index <= applied)
            && self.node.store.applied_term() == leadership.term
        {
            state.recovery = Recovery::Done;
        }
        (state.recovery != Recovery::Done).then_some(LogFault::CatchingUp)
    }

    /// Follows the progress of each member while this node leads.
    fn watch_followers(&self, state: &mut State, leadership: KnownLeader, now: Instant) {
        if !leadership.leads || state.term != leadership.term {
            (state.term, state.resignation) = (leadership.term, None);
            state.followers.clear();
            state.failures.clear();
        }
        if !leadership.leads {
            return;
        }
        let (links, end) = (self.node.peers.links.all(), self.own_end());
        state.followers.retain(|id, _progress| links.iter().any(|link| link.node_id == *id));
        let mut failures = Vec::new();
        for link in &links {
            let (member, matched) = (link.node_id, self.matched(link.node_id));
            let progress = state.followers.entry(member).or_default();
            let has_failed = link.replication_failures.failing_since().is_some();
            let sample = FollowerSample {
                matched,
                progress_reports: link.progress_reports(),
                is_waited_for: matched < Some(end) || has_failed,
                responds: link.is_healthy(),
            };
            progress.observe(now, sample);
            let limit = link.times().timeouts().replication_stall();
            let Some(since) = progress.stalled_since(now, limit) else { continue };
            // A member that is down is reported as that.
            if sample.responds || self.has_called_within(member, limit / 2) {
                let error = link.replication_failures.last_error(since);
                let (address, stalled_for) = (link.address().to_owned(), now.since(since));
                failures.push(ReplicationFailure { member, address, stalled_for, error });
            }
        }
        planted!(
            self.node.buggify,
            StallNeverEnds,
            crate::planted_bugs::keep_failures(&state.failures, &mut failures)
        );
        log_failures(&state.failures, &failures);
        state.failures = failures;
        state.resignation = self.resignation(state, &links, now);
    }

    /// A leader gives way if its links leave it no quorum that it can serve, although the voters
    /// respond to its heartbeats and could form one without it.
    fn resignation(&self, state: &State, links: &[PeerLink], now: Instant) -> Option<Resignation> {
        let (mut served, mut stalled_for, mut unheard) = (Vec::new(), None, 0);
        let membership = Arc::clone(&self.node.peers.membership.borrow());
        let is_voter = |link: &&PeerLink| membership.voter_ids().any(|id| id == link.node_id);
        let responding = || links.iter().filter(is_voter).filter(|link| link.is_healthy());
        for link in responding() {
            let (id, limit) = (link.node_id, link.times().timeouts().replication_stall());
            let progress = state.followers.get(&id)?;
            if let Some(since) = progress.stalled_since(now, limit) {
                stalled_for = stalled_for.max(Some(now.since(since)));
            } else if progress.has_responded_for(now, limit) && !self.has_called_within(id, limit) {
                // It cannot dial this node, and so cannot forward its clients' requests.
                unheard += 1;
            } else {
                served.push(id);
            }
        }
        let (voters, own) = (membership.voter_sets(), self.node.peers.node_id);
        if has_quorum(voters, |id| id == own || served.contains(&id)) {
            return None;
        }
        let fit = responding().filter(|link| self.has_working_disk(link));
        let mut successors: Vec<u64> = fit.map(|link| link.node_id).collect();
        successors.sort_by_cached_key(|id| {
            let reported = self.detector.peer_health(*id).filter(|health| health.is_recent());
            Reverse((reported.map(|health| health.last), self.matched(*id)))
        });
        let cause = match stalled_for {
            Some(time) => ElectionCause::NoQuorum { quorum_age_ms: whole_ms(time) },
            None => ElectionCause::Unheard { voters: unheard },
        };
        has_quorum(voters, |id| successors.contains(&id))
            .then_some(Resignation { cause, successors })
    }

    /// A follower whose disk is stalled or full acknowledges nothing either, and would be no better.
    fn has_working_disk(&self, link: &PeerLink) -> bool {
        let oldest_sync_ms = link.last_heartbeat().pong.and_then(|pong| pong.oldest_sync_ms);
        let reported = self.detector.peer_health(link.node_id);
        2 * Duration::from_millis(oldest_sync_ms.unwrap_or(0))
            < self.node.stall_budget(link.times().timeouts())
            && reported.is_none_or(|health| !health.faults.disk_pressure.is_nearly_full)
    }

    /// Pings a leader to which forwarding has failed, because no client may try again.
    fn test_forwarding(&self, leadership: KnownLeader) {
        let Some(link) = self.leader_link(leadership).filter(|link| link.is_healthy()) else {
            return;
        };
        if link.forward.connection_failures().failing_since().is_some() {
            #[expect(clippy::disallowed_methods, reason = "a task for one call")]
            world::spawn(async move { drop(link.forward.call(&PeerRequest::Ping).await) });
        }
    }

    fn lag_max(&self) -> Duration {
        self.node.peers.timeouts().log_lag()
    }

    fn leader_link(&self, leadership: KnownLeader) -> Option<PeerLink> {
        self.node.peers.links.find(leadership.leader?)
    }

    fn has_called_within(&self, id: u64, time: Duration) -> bool {
        self.detector.peer_health(id).is_some_and(|health| health.at.elapsed() < time)
    }

    fn gets_no_appends(&self, leadership: KnownLeader) -> bool {
        let since = self.detector.last_append().unwrap_or(self.started_at);
        !leadership.leads
            && since.elapsed() >= self.lag_max()
            && !leadership.changed_within(self.node.peers.timeouts().election())
    }

    /// Whether this node and its leader, or its quorum, have been in contact within an election's time.
    fn has_contact(&self, leadership: KnownLeader) -> bool {
        let acked = self.node.raft.data_metrics().borrow_watched().last_quorum_acked;
        let last = acked.map(|acked| acked.0).max(self.detector.last_append());
        let limit = self.node.peers.timeouts().leader_progress();
        leadership.leads && leadership.alone || last.is_some_and(|at| at.elapsed() < limit)
    }

    /// The last entry of the leader's log; `None` if no leader has said so.
    fn leader_end(&self, leadership: KnownLeader) -> Option<u64> {
        if leadership.leads {
            return Some(self.own_end());
        }
        let reported = self.detector.peer_health(leadership.leader?);
        let reported = reported.filter(|health| health.leads && health.term == leadership.term);
        reported.map(|health| health.last.1).max(self.committed(leadership))
    }

    /// The leader's commit index; `None` if it has not said so.
    fn committed(&self, leadership: KnownLeader) -> Option<u64> {
        if leadership.leads {
            return Some(self.own_commit());
        }
        let pong = self.leader_link(leadership)?.last_heartbeat().pong;
        pong.filter(|pong| pong.leads && pong.term == leadership.term)
            .map(|pong| pong.committed_index)
    }

    fn own_end(&self) -> u64 {
        self.node.raft.data_metrics().borrow_watched().last_log.map_or(0, |last| last.index)
    }

    fn own_commit(&self) -> u64 {
        self.node
            .raft
            .data_metrics()
            .borrow_watched()
            .cluster_committed
            .map_or(0, |last| last.index)
    }

    fn applied(&self) -> u64 {
        *self.node.store.applied_index().borrow()
    }

    /// The last entry that a member has acknowledged to this node as its leader.
    fn matched(&self, id: u64) -> Option<u64> {
        let metrics = self.node.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        Some(metrics.replication.as_ref()?.get(&id)?.as_ref()?.index)
    }
}

fn log_fault(logged: &mut Option<LogFault>, fault: Option<LogFault>) {
    // Every start and every failover has a moment of that.
    let fault = fault.filter(|fault| *fault != LogFault::CatchingUp);
    match (std::mem::replace(logged, fault), fault) {
        (before, Some(fault)) if before != Some(fault) => warn!("this node is not ready: {fault}"),
        (Some(_before), None) => info!("this node keeps up with the leader's log again"),
        _unchanged => {}
    }
}

fn log_failures(before: &[ReplicationFailure], now: &[ReplicationFailure]) {
    let lacks = |all: &[ReplicationFailure], one: &ReplicationFailure| {
        all.iter().all(|failure| failure.member != one.member)
    };
    for new in now.iter().filter(|failure| lacks(before, failure)) {
        warn!(peer = new.member, "replication to a member is failing: {new}");
    }
    for old in before.iter().filter(|failure| lacks(now, failure)) {
        info!(peer = old.member, "replication to a member is no longer failing");
    }
}
