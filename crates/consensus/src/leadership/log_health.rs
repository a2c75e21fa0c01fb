//! Judges the path that a write takes: to the leader, into a quorum's logs, and into this node's store.
//!
//! Heartbeats have a connection of their own and are small, so they prove none of that. The evidence
//! here is the end of the leader's log, which each heartbeat carries, compared with what has been
//! replicated and applied. It is sampled a few times a second, so writes cost nothing here.

use std::{sync::Arc, time::Duration};

use mainstay_leadership::LinkState;
use mainstay_peer::{
    channel::RpcChannel, link::PeerLink, message::PeerRequest, quorum::has_quorum,
};
use mainstay_world::{Instant, planted};
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use tracing::{info, warn};

use crate::{
    leader::KnownLeader,
    leadership::{
        failure_detection::PeerMonitor,
        log_progress::LogEnds,
        recovery::{Recovery, RecoverySample},
        replication_watch::ReplicationWatch,
    },
    node_handle::NodeHandle,
    status::{LogFault, ReplicationFailure},
};

/// The least time between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(190);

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
    /// The term in which this node leads; `replication` is empty if there is none.
    leads_in: Option<u64>,
    replication: ReplicationWatch,
}

impl LogHealth {
    pub(crate) fn new(node: NodeHandle, detector: PeerMonitor) -> Self {
        let now = Instant::now();
        let state = Mutex::new(State {
            next_sample: now,
            ends: LogEnds::default(),
            applied: (0, now),
            recovery: Recovery::default(),
            logged_fault: None,
            leads_in: None,
            replication: ReplicationWatch::default(),
        });
        Self(Arc::new(Shared { node, detector, started_at: now, state }))
    }

    /// Takes a sample if one is due, and logs what has changed.
    pub(crate) fn sample(&self) {
        let (shared, now, mut state) = (&self.0, Instant::now(), self.0.state.lock());
        if now < state.next_sample {
            return;
        }
        state.next_sample = now + SAMPLE_INTERVAL;
        let leadership = *shared.node.leadership.borrow();
        if let Some(end) = shared.leader_end(leadership) {
            state.ends.observe(now, end, shared.lag_max());
            state.recovery.limit_to(end);
        }
        if shared.applied() != state.applied.0 {
            state.applied = (shared.applied(), now);
        }
        if !shared.has_contact(leadership) {
            state.recovery.restart();
        }
        let leads_in = leadership.leads.then_some(leadership.term);
        if std::mem::replace(&mut state.leads_in, leads_in) != leads_in {
            state.replication = ReplicationWatch::default();
        }
        if leadership.leads {
            state.replication.observe(&shared.node, &shared.detector, now);
        }
        shared.test_forwarding(leadership);
        shared.test_links_after_silence();
        let responds = leadership.leads
            || shared.leader_link(leadership).is_some_and(|link| link.claims_to_lead());
        if responds {
            let fault = shared.fault(&mut state, leadership);
            log_fault(&mut state.logged_fault, fault);
        }
    }

    /// Why requests to this node would wait for long, provided that it knows a leader with a quorum.
    pub(crate) fn fault(&self, leadership: KnownLeader) -> Option<LogFault> {
        self.0.fault(&mut self.0.state.lock(), leadership)
    }

    /// Whether this node gets appends from a leader that it cannot connect to.
    pub(crate) fn cannot_dial(&self, leadership: KnownLeader) -> bool {
        let lease = self.0.node.peers.timeouts().lease();
        self.0.detector.last_append().is_some_and(|at| at.elapsed() < lease)
            && self
                .0
                .leader_link(leadership)
                .is_some_and(|link| keeps_failing(&link, &link.control))
    }

    /// Whether the log of a member reaches as far as it should, so that it could help to commit.
    pub(crate) fn keeps_up(&self, id: u64, leadership: KnownLeader) -> bool {
        let (shared, mut state) = (&self.0, self.0.state.lock());
        planted!(shared.node.buggify, ToleranceIgnoresLog, return true);
        shared.advance_recovery(&mut state, leadership);
        let (last, oldest_sync) = if id == shared.node.peers.node_id {
            if shared.gets_no_appends(leadership) || shared.loses_large_messages(leadership) {
                return false;
            }
            let oldest_sync = shared.node.storage.progress().oldest_unfinished;
            (shared.node.log_end().max(shared.applied()), oldest_sync.unwrap_or_default())
        } else {
            let reported = shared.detector.peer_health(id);
            let (last, oldest_sync) =
                reported.map(|health| (health.last.1, health.oldest_sync)).unwrap_or_default();
            (last.max(shared.node.matched(id).unwrap_or(0)), oldest_sync)
        };
        last >= state.ends.overdue().max(state.recovery.required())
            && oldest_sync < shared.lag_max()
            && state.replication.failures.iter().all(|failure| failure.member != id)
    }

    /// The running members to which this leader cannot send its log.
    pub(crate) fn replication_failures(&self) -> Vec<ReplicationFailure> {
        self.0.state.lock().replication.failures.clone()
    }

    /// The state of the link between this node, as the leader of `term`, and a member.
    pub(crate) fn link_state(&self, link: &PeerLink, term: u64) -> LinkState {
        if !link.is_healthy() {
            return LinkState::Silent;
        }
        let state = self.0.state.lock();
        let sampled = state.replication.links.get(&link.node_id);
        *sampled.filter(|_sample| state.leads_in == Some(term)).unwrap_or(&LinkState::Works)
    }
}

impl Shared {
    fn fault(&self, state: &mut State, leadership: KnownLeader) -> Option<LogFault> {
        if self.gets_no_appends(leadership) {
            return Some(LogFault::NoAppends);
        }
        if self.loses_large_messages(leadership) {
            return Some(if leadership.leads {
                LogFault::QuorumLosesLarge
            } else {
                LogFault::LinkLosesLarge
            });
        }
        if self.leader_link(leadership).is_some_and(|link| keeps_failing(&link, &link.forward)) {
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
        self.advance_recovery(state, leadership);
        (!state.recovery.is_done()).then_some(LogFault::CatchingUp)
    }

    fn advance_recovery(&self, state: &mut State, leadership: KnownLeader) {
        if state.recovery.is_done() {
            return;
        }
        state.recovery.advance(RecoverySample {
            has_contact: self.has_contact(leadership),
            known_term: leadership.term,
            append_term: self.detector.last_append_term(),
            leader_end: self.leader_end(leadership),
            // A leader that has not responded to this node yet has said it with its appends.
            committed_index: self.committed(leadership).unwrap_or_else(|| self.own_commit()),
            applied_index: self.applied(),
            applied_term: self.node.store.applied_term(),
        });
    }

    /// Pings a leader to which forwarding has failed, because no client may try again.
    fn test_forwarding(&self, leadership: KnownLeader) {
        let Some(link) = self.leader_link(leadership).filter(|link| link.is_healthy()) else {
            return;
        };
        if link.forward.connection_failures().failing_since().is_some() {
            link.forward.notify(PeerRequest::Ping);
        }
    }

    /// Has all members test their links if a connection of this node has fallen silent. Their
    /// results show whether another leader would do better.
    fn test_links_after_silence(&self) {
        let links = &self.node.peers.links;
        let silent = links.all().into_iter().filter(|link| link.take_unexplained_silence());
        if silent.count() == 0 {
            return;
        }
        links.test_large_messages();
        for link in links.testable() {
            link.control.notify(PeerRequest::TestLinks);
        }
    }

    /// Whether large writes through this node fail on the way to its leader, or to its quorum.
    fn loses_large_messages(&self, leadership: KnownLeader) -> bool {
        let peers = &self.node.peers;
        let loses =
            |id| peers.links.find(id).is_some_and(|link| link.large_messages.loss().is_some());
        if !leadership.leads {
            return leadership.leader.is_some_and(loses);
        }
        let membership = Arc::clone(&peers.membership.borrow());
        let works = |id| id == peers.node_id || peers.links.is_healthy(id) && !loses(id);
        membership.voter_ids().any(loses) && !has_quorum(membership.voter_sets(), works)
    }

    fn lag_max(&self) -> Duration {
        self.node.peers.timeouts().for_health().log_lag()
    }

    fn leader_link(&self, leadership: KnownLeader) -> Option<PeerLink> {
        self.node.peers.links.find(leadership.leader?)
    }

    /// Whether a leader that responds, and is not new, has sent this node nothing for long.
    fn gets_no_appends(&self, leadership: KnownLeader) -> bool {
        let since = self.detector.last_append().unwrap_or(self.started_at);
        since.elapsed() >= self.lag_max()
            && !leadership.changed_within(self.node.peers.timeouts().election())
            && self.leader_link(leadership).is_some_and(|link| link.claims_to_lead())
    }

    /// Whether this node and its leader, or its quorum, have been in contact within an election's time.
    fn has_contact(&self, leadership: KnownLeader) -> bool {
        let acked = self.node.raft.data_metrics().borrow_watched().last_quorum_acked;
        let last = acked.map(|acked| acked.0).max(self.detector.last_append());
        let limit = self.node.peers.timeouts().for_health().leader_progress();
        leadership.leads && leadership.alone || last.is_some_and(|at| at.elapsed() < limit)
    }

    /// The last entry of the leader's log; `None` if no leader has said so.
    fn leader_end(&self, leadership: KnownLeader) -> Option<u64> {
        if leadership.leads {
            return Some(self.node.log_end());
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
}

/// Whether a `channel` of `link` has had no working connection for longer than a reconnect takes.
fn keeps_failing(link: &PeerLink, channel: &RpcChannel) -> bool {
    let since = channel.connection_failures().failing_since();
    since.is_some_and(|since| since.elapsed() >= link.times().timeouts().append())
}

fn log_fault(logged: &mut Option<LogFault>, fault: Option<LogFault>) {
    // Every start and every failover has a moment of that.
    let fault = fault.filter(|fault| *fault != LogFault::CatchingUp);
    match (std::mem::replace(logged, fault), fault) {
        // A slow node is behind and stuck in turns.
        (Some(LogFault::Behind | LogFault::Stuck), Some(LogFault::Behind | LogFault::Stuck)) => {}
        (before, Some(fault)) if before != Some(fault) => warn!("this node is not ready: {fault}"),
        (Some(_before), None) => info!("this node keeps up with the leader's log again"),
        _unchanged => {}
    }
}
