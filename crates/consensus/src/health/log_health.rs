//! Judges the path that a write takes: to the leader, into a quorum's logs, and into this node's store.
//!
//! Heartbeats have a connection of their own and are small, so they prove none of that. The evidence
//! here is the end of the leader's log, which each heartbeat carries, compared with what has been
//! replicated and applied. It is sampled a few times a second, so writes cost nothing here.

use std::{sync::Arc, time::Duration};

use mainstay_leadership::LinkState;
use mainstay_peer::{
    link::{PeerLink, channel::RpcChannel},
    membership::quorum::has_quorum,
    message::PeerRequest,
};
use mainstay_world::{Instant, planted};
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use tracing::{info, warn};

use crate::{
    health::{
        failure_detection::PeerMonitor,
        log_progress::LogEnds,
        recovery::{Recovery, RecoverySample},
        replication_watch::ReplicationWatch,
    },
    status::{LogFault, ReplicationFailure, known_leader::KnownLeader},
    task_context::NodeContext,
};

/// The least time between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(190);

/// The judgement of one node.
pub(crate) struct LogHealth {
    node: NodeContext,
    detector: PeerMonitor,
    started_at: Instant,
    state: Mutex<State>,
}

struct State {
    next_sample: Instant,
    leader_log_ends: LogEnds,
    /// The applied index at the last sample, and since when it has not changed.
    applied: u64,
    applied_since: Instant,
    recovery: Recovery,
    logged_fault: Option<LogFault>,
    /// The term in which this node leads; `replication` is empty if there is none.
    led_term: Option<u64>,
    replication: ReplicationWatch,
}

impl LogHealth {
    pub(crate) fn new(node: NodeContext, detector: PeerMonitor) -> Arc<Self> {
        let now = Instant::now();
        let state = Mutex::new(State {
            next_sample: now,
            leader_log_ends: LogEnds::default(),
            applied: 0,
            applied_since: now,
            recovery: Recovery::default(),
            logged_fault: None,
            led_term: None,
            replication: ReplicationWatch::default(),
        });
        Arc::new(Self { node, detector, started_at: now, state })
    }

    /// Samples the progress of the log, at most once in [`SAMPLE_INTERVAL`]. It records where the
    /// leader's log ends and what this node has applied. A leader also samples its replication.
    ///
    /// It then starts tests of suspect links, and logs when this node falls behind or recovers.
    pub(crate) fn sample(&self) {
        let now = Instant::now();
        let mut state = self.state.lock();
        if now < state.next_sample {
            return;
        }
        state.next_sample = now + SAMPLE_INTERVAL;
        let leadership = *self.node.leadership.borrow();
        if let Some(end) = self.leader_end(leadership) {
            state.leader_log_ends.observe(now, end, self.lag_max());
            // A node that is catching up must not wait for entries that the leader does not have.
            state.recovery.limit_to(end);
        }
        let applied = self.node.applied_index();
        if applied != state.applied {
            state.applied = applied;
            state.applied_since = now;
        }
        // A node that has lost contact may miss entries, so it must catch up again before it counts
        // as ready.
        if !self.has_contact(leadership) {
            state.recovery.restart();
        }
        let led_term = leadership.leads.then_some(leadership.term);
        // What was observed about the followers is valid only for the term in which this node led.
        if state.led_term != led_term {
            state.led_term = led_term;
            state.replication = ReplicationWatch::default();
        }
        if leadership.leads {
            state.replication.observe(&self.node, &self.detector, now);
        }
        self.test_forwarding(leadership);
        self.test_links_after_silence();
        // Faults are logged only while there is a leader whose log this node could keep up with.
        if self.has_responding_leader(leadership) {
            let fault = self.fault_in(&mut state, leadership);
            log_fault(&mut state.logged_fault, fault);
        }
    }

    /// Why requests to this node would wait for long although it knows a leader with a quorum;
    /// `None` if the log reaches it in time.
    pub(crate) fn fault(&self, leadership: KnownLeader) -> Option<LogFault> {
        self.fault_in(&mut self.state.lock(), leadership)
    }

    /// Whether this node gets appends from a leader that it cannot connect to itself.
    pub(crate) fn cannot_dial(&self, leadership: KnownLeader) -> bool {
        let lease = self.node.peers.timeouts().lease();
        let gets_appends = self.detector.last_append().is_some_and(|at| at.elapsed() < lease);
        let link = self.leader_link(leadership);
        gets_appends && link.is_some_and(|link| keeps_failing(&link, &link.control))
    }

    /// Whether the member `id`, which may be this node, could help to commit: its log has every
    /// entry that it should have by now, its disk is not stuck, and replication to it works.
    pub(crate) fn keeps_up(&self, id: u64, leadership: KnownLeader) -> bool {
        let node = &self.node;
        let mut state = self.state.lock();
        planted!(node.buggify, ToleranceIgnoresLog, return true);
        self.advance_recovery(&mut state, leadership);
        let (last_index, oldest_sync) = if id == node.peers.node_id {
            if self.gets_no_appends(leadership) || self.loses_large_messages(leadership) {
                return false;
            }
            let last_index = node.last_entry().index.max(node.applied_index());
            (last_index, node.storage.progress().oldest_unfinished)
        } else {
            let health = self.detector.peer_health(id);
            let last_index = health.map(|health| health.last.index).max(node.matched(id));
            (last_index.unwrap_or(0), health.map(|health| health.oldest_sync))
        };
        // An entry is overdue once the leader has had it for `lag_max`.
        let overdue_index = state.leader_log_ends.overdue();
        // The index that this node had to reach after its last start or outage.
        let recovery_index = state.recovery.required();
        last_index >= overdue_index.max(recovery_index)
            && oldest_sync.unwrap_or_default() < self.lag_max()
            && state.replication.failures.iter().all(|failure| failure.member != id)
    }

    /// The running members to which this leader cannot send its log.
    pub(crate) fn replication_failures(&self) -> Vec<ReplicationFailure> {
        self.state.lock().replication.failures.clone()
    }

    /// The state of `link` from this node, as the leader of `term`, to a member. A link that
    /// responds counts as working until a sample of that term shows otherwise.
    pub(crate) fn link_state(&self, link: &PeerLink, term: u64) -> LinkState {
        if !link.is_healthy() {
            return LinkState::Silent;
        }
        let state = self.state.lock();
        match state.replication.links.get(&link.node_id) {
            Some(sampled) if state.led_term == Some(term) => *sampled,
            Some(_) | None => LinkState::Works,
        }
    }

    /// The first fault on the path of a write through this node: it gets no appends, large messages
    /// are lost, it cannot forward to the leader, it is behind with applying, or it is still
    /// catching up after a start or an outage. `None` if there is none.
    fn fault_in(&self, state: &mut State, leadership: KnownLeader) -> Option<LogFault> {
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
        let applied = self.node.applied_index();
        // An entry is overdue once the leader has had it for `lag_max`. If it is not applied,
        // either the leader does not commit, or this node has stopped applying, or it applies too
        // slowly.
        if applied < state.leader_log_ends.overdue() {
            let is_stuck =
                applied == state.applied && state.applied_since.elapsed() >= self.lag_max();
            return Some(match self.leader_commit(leadership) {
                Some(committed) if committed <= applied => LogFault::NotCommitting,
                _ if is_stuck => LogFault::Stuck,
                _ => LogFault::Behind,
            });
        }
        self.advance_recovery(state, leadership);
        (!state.recovery.is_done()).then_some(LogFault::CatchingUp)
    }

    /// While this node is catching up after a start or an outage, checks how far it has come.
    fn advance_recovery(&self, state: &mut State, leadership: KnownLeader) {
        if state.recovery.is_done() {
            return;
        }
        // The leader's last response to a heartbeat may be from before the outage. Its commit index
        // would then make this node believe that it has missed nothing.
        let has_contact = self.has_contact(leadership) && self.has_responding_leader(leadership);
        state.recovery.advance(RecoverySample {
            has_contact,
            known_term: leadership.term,
            append_term: self.detector.last_append_term(),
            leader_end: self.leader_end(leadership),
            // Until the leader responds to a heartbeat, the index from its appends is used.
            committed_index: self
                .leader_commit(leadership)
                .unwrap_or_else(|| self.node.committed_index()),
            applied_index: self.node.applied_index(),
            applied_term: self.node.store.applied_term(),
        });
    }

    /// Pings the leader on the forwarding connection if that has failed. Otherwise, without a
    /// client's request, this node would never learn that the connection works again.
    fn test_forwarding(&self, leadership: KnownLeader) {
        let Some(link) = self.leader_link(leadership).filter(|link| link.is_healthy()) else {
            return;
        };
        if link.forward.connection_failures().failing_since().is_some() {
            link.forward.notify(PeerRequest::Ping);
        }
    }

    /// Starts link tests if a forwarding or replication connection has fallen silent while its peer
    /// still responds to heartbeats. Heartbeats are small, so the link may lose large messages.
    ///
    /// This node tests its own links, and asks the other members to test theirs. The results show
    /// whether another leader would have better links.
    fn test_links_after_silence(&self) {
        let links = &self.node.peers.links;
        let silent = links.all().into_iter().filter(|link| link.take_unexplained_silence());
        // `count` visits every link, so the silence of each one is taken and triggers only once.
        if silent.count() == 0 {
            return;
        }
        links.test_large_messages();
        for link in links.testable() {
            link.control.notify(PeerRequest::TestLinks);
        }
    }

    /// Whether large writes through this node fail because links lose large messages: on a follower
    /// its link to the leader, and on a leader so many links that no quorum is left.
    fn loses_large_messages(&self, leadership: KnownLeader) -> bool {
        let peers = &self.node.peers;
        let loses =
            |id| peers.links.find(id).is_some_and(|link| link.large_messages.loss().is_some());
        if !leadership.leads {
            return leadership.leader.is_some_and(loses);
        }
        let membership = self.node.membership();
        let works = |id| id == peers.node_id || (peers.links.is_healthy(id) && !loses(id));
        membership.voter_ids().any(loses) && !has_quorum(membership.voter_sets(), works)
    }

    /// How long a healthy node may take to apply an entry that the leader has.
    fn lag_max(&self) -> Duration {
        self.node.peers.timeouts().for_health().log_lag()
    }

    /// The link to the leader; `None` if there is no leader, or this node leads.
    fn leader_link(&self, leadership: KnownLeader) -> Option<PeerLink> {
        self.node.peers.links.find(leadership.leader?)
    }

    /// Whether this node leads, or its leader has recently responded to a heartbeat as the leader.
    fn has_responding_leader(&self, leadership: KnownLeader) -> bool {
        leadership.leads || self.leader_link(leadership).is_some_and(|link| link.claims_to_lead())
    }

    /// Whether this follower has had no append for too long, although its leader responds to
    /// heartbeats and was not just elected.
    fn gets_no_appends(&self, leadership: KnownLeader) -> bool {
        let since = self.detector.last_append().unwrap_or(self.started_at);
        since.elapsed() >= self.lag_max()
            && !leadership.changed_within(self.node.peers.timeouts().election())
            && self.leader_link(leadership).is_some_and(|link| link.claims_to_lead())
    }

    /// Whether this node has recently had an append from a leader or, as the leader, an
    /// acknowledgement from a quorum. A leader that is the only voter always has contact.
    fn has_contact(&self, leadership: KnownLeader) -> bool {
        let acked = self.node.raft.data_metrics().borrow_watched().last_quorum_acked;
        let last = acked.map(|acked| acked.0).max(self.detector.last_append());
        let limit = self.node.peers.timeouts().for_health().leader_progress();
        (leadership.leads && leadership.alone) || last.is_some_and(|at| at.elapsed() < limit)
    }

    /// The index at which the leader's log ends. A follower takes it from the leader's heartbeats,
    /// or from its commit index if that is higher; `None` if it has heard neither in this term.
    fn leader_end(&self, leadership: KnownLeader) -> Option<u64> {
        if leadership.leads {
            return Some(self.node.last_entry().index);
        }
        let reported = self.detector.peer_health(leadership.leader?);
        let reported = reported.filter(|health| health.leads && health.term == leadership.term);
        reported.map(|health| health.last.index).max(self.leader_commit(leadership))
    }

    /// The leader's commit index. A follower takes it from the response to its last heartbeat;
    /// `None` if the leader of this term has not responded.
    fn leader_commit(&self, leadership: KnownLeader) -> Option<u64> {
        if leadership.leads {
            return Some(self.node.committed_index());
        }
        let pong = self.leader_link(leadership)?.last_heartbeat().pong;
        pong.filter(|pong| pong.leads && pong.term == leadership.term)
            .map(|pong| pong.committed_index)
    }
}

/// Whether a `channel` of `link` has had no working connection for longer than a reconnect takes.
fn keeps_failing(link: &PeerLink, channel: &RpcChannel) -> bool {
    let since = channel.connection_failures().failing_since();
    since.is_some_and(|since| since.elapsed() >= link.times().timeouts().append())
}

/// Logs when `fault` differs from the one that was `logged` last, and remembers it.
fn log_fault(logged: &mut Option<LogFault>, fault: Option<LogFault>) {
    // Catching up is normal after every start and every failover.
    let fault = fault.filter(|fault| *fault != LogFault::CatchingUp);
    match (std::mem::replace(logged, fault), fault) {
        // A slow node is behind and stuck in turns.
        (Some(LogFault::Behind | LogFault::Stuck), Some(LogFault::Behind | LogFault::Stuck)) => {}
        (before, Some(fault)) if before != Some(fault) => warn!("this node is not ready: {fault}"),
        (Some(_before), None) => info!("this node keeps up with the leader's log again"),
        _unchanged => {}
    }
}
