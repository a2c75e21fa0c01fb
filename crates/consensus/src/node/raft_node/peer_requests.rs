//! Responds to the calls of peers, on a node that is in a cluster.

use std::{error::Error, time::Duration};

use bytes::Bytes;
use mainstay_kv::{Command, Proposal, RecordedLoss, SiteCommand, outcome::Applied};
use mainstay_peer::message::{
    AutopilotState, ElectionCause, FaultReport, FollowedLeader, ForwardOptions, HeartbeatRequest,
    HeartbeatResponse, LinkReport, MembershipError, PeerRequest, PeerResponse, ProposalFailure,
};
use mainstay_replica::proposed_options::ProposedOptions;
use mainstay_world::{Instant, planted, whole_ms, with_causes};
use openraft::{
    async_runtime::WatchReceiver as _,
    metrics::RaftDataMetrics,
    raft::{AppendEntriesRequest, VoteResponse},
};

use crate::{
    node::{raft_node::RaftNode, signals::pause_before_retry},
    propose::priority_lanes::ProposeOptions,
    raft::{
        append_guard::LOG_IS_FORKED,
        messages::{Convert, append_response, for_voter},
        type_config::{LogId, TypeConfig, Vote},
    },
    status::known_leader::KnownLeader,
};

impl RaftNode {
    /// Responds to a call from the member `peer`, by passing it to openraft or to the component
    /// that it concerns. A call that has no result of its own gets [`Self::pong`], this node's
    /// state.
    pub(crate) async fn handle(&self, peer: u64, call: PeerRequest) -> PeerResponse {
        match call {
            PeerRequest::Append(request) => {
                self.append(peer, AppendEntriesRequest::from_message(request)).await
            }
            PeerRequest::Vote(request) => {
                // The ping opens the connection on which writes are forwarded to the candidate, so
                // that it is ready if the candidate wins.
                if let Some(candidate) = self.peers.links.find(peer) {
                    candidate.forward.notify(PeerRequest::Ping);
                }
                vote_response(self.raft.vote(for_voter(&request, self.vote())).await)
            }
            // This node wrongly suspected its leader. openraft would grant the pre-vote, which
            // could depose a healthy leader.
            PeerRequest::PreVote(_) if self.hears_leader_after_false_alarm() => {
                PeerResponse::Refused("this node hears its leader".to_owned())
            }
            PeerRequest::PreVote(request) => {
                vote_response(self.raft.pre_vote(for_voter(&request, self.vote())).await)
            }
            PeerRequest::TransferLeader(request, cause) => {
                self.elections.announce(request.from.term, cause);
                match self.raft.handle_transfer_leader(Convert::from_message(request)).await {
                    Ok(response) => {
                        PeerResponse::TransferLeader(response.map_err(Convert::into_message))
                    }
                    Err(error) => PeerResponse::Refused(with_causes(&error)),
                }
            }
            PeerRequest::Heartbeat(beat) => {
                self.on_heartbeat(peer, beat, FaultReport::default(), LinkReport::default())
            }
            PeerRequest::HeartbeatWithFaults(beat, faults) => {
                self.on_heartbeat(peer, beat, faults, LinkReport::default())
            }
            PeerRequest::HeartbeatWithLinks(beat, faults, links) => {
                self.on_heartbeat(peer, beat, faults, links)
            }
            PeerRequest::Ping => PeerResponse::Heartbeat(self.pong()),
            // The caller tests whether large messages get through. It also learns how many links of
            // this node have failed that test, or have not finished their first one.
            PeerRequest::Echo(bytes) => {
                PeerResponse::Echo { bytes, failing_links: self.peers.links.in_doubt() }
            }
            PeerRequest::TestLinks => {
                self.peers.links.test_large_messages();
                PeerResponse::Heartbeat(self.pong())
            }
            // The caller reports its latencies and the zone in which it prefers the leader.
            PeerRequest::Placement(report) => {
                self.detector.placement_reports().insert(peer, report);
                PeerResponse::Heartbeat(self.pong())
            }
            // The caller asks for this node's configured options, such as its archive and memory
            // limit.
            PeerRequest::Options => PeerResponse::Options {
                incarnation: self.detector.incarnation(),
                options: Box::new(ProposedOptions::clone(&self.options.own)),
            },
            PeerRequest::Downtimes(report) => {
                let leadership = *self.leadership.borrow();
                self.autopilot.on_downtime_report(&report, leadership, &self.detector);
                PeerResponse::Heartbeat(self.pong())
            }
            PeerRequest::HandOver(to) => {
                PeerResponse::HandedOver(self.transfer.run(to, ElectionCause::Operator).await)
            }
            PeerRequest::Forward(proposals) => PeerResponse::Forwarded(
                self.propose_forwarded(proposals, ForwardOptions::default()).await,
            ),
            PeerRequest::ForwardWithOptions(proposals, forward_options) => {
                PeerResponse::Forwarded(self.propose_forwarded(proposals, forward_options).await)
            }
            PeerRequest::RecordLoss(loss) => Box::pin(self.record_loss(loss)).await,
            PeerRequest::ReadIndex => PeerResponse::ReadIndex(self.reads.index().await),
            PeerRequest::ReadIndexFor(following) => {
                PeerResponse::ReadIndex(self.reads.index_for(peer, following).await)
            }
            // The caller checks that this node still follows the given leader.
            PeerRequest::Confirm(following) => {
                PeerResponse::Confirmed(FollowedLeader::of(&self.storage) == Some(following))
            }
            PeerRequest::Autopilot(limit) => {
                let limit = usize::try_from(limit).unwrap_or(usize::MAX);
                PeerResponse::Autopilot(Box::new(self.autopilot_here(limit)))
            }
            PeerRequest::ChangeMembers(request) => {
                let deadline = Instant::now() + self.peers.timeouts().hand_over();
                let outcome = self.member_changes.run(&request, deadline).await;
                PeerResponse::MembersChanged(Box::new(outcome))
            }
            PeerRequest::Secret(call) => PeerResponse::Secret(self.secret.handle(call).await),
            // The repair task compares state hashes and serves the repair of damaged members.
            PeerRequest::Hashes(_) | PeerRequest::Repair(_) | PeerRequest::Copies(_) => {
                Box::pin(self.repair.call(peer, call)).await
            }
            PeerRequest::BootstrapQuery
            | PeerRequest::Standing
            | PeerRequest::ClusterAssignment(_)
            | PeerRequest::Claim { .. }
            | PeerRequest::Join { .. } => {
                PeerResponse::Refused("this node is in a cluster already".to_owned())
            }
        }
    }

    /// Handles an append that came as a call, which is usually one of Raft's heartbeats.
    async fn append(&self, peer: u64, request: AppendEntriesRequest<TypeConfig>) -> PeerResponse {
        let from = request.vote;
        // A leader whose log contradicts this node's committed entries must not overwrite them.
        if !self.append_guard.admits(&request).await {
            return PeerResponse::Refused(LOG_IS_FORKED.to_owned());
        }
        match self.raft.append_entries(request).await {
            Ok(response) => {
                self.note_append(peer, &from);
                PeerResponse::Append(append_response(response))
            }
            Err(error) => PeerResponse::Refused(with_causes(&error)),
        }
    }

    fn vote(&self) -> Vote {
        self.raft.server_metrics().borrow_watched().vote
    }

    /// Whether this node suspected a crash of its leader and ended the leader lease early, but now
    /// receives that leader's appends again.
    ///
    /// openraft does not renew an ended lease in the same term. Without this check it would grant
    /// any pre-vote, and any voter could depose a healthy leader.
    fn hears_leader_after_false_alarm(&self) -> bool {
        let seen = *self.leadership.borrow();
        let lease = self.peers.timeouts().lease();
        planted!(self.buggify, LeaseStaysEnded, return false);
        *self.detector.ended_lease().borrow() == Some(seen.term)
            && seen.leader.is_some_and(|leader| !self.peers.links.has_crashed(leader))
            && self.detector.last_append().is_some_and(|at| at.elapsed() < lease)
    }

    /// Passes a peer's heartbeat to the failure detector, with the peer's reports of its own
    /// `faults` and of its network `links`. Returns this node's state as the response.
    fn on_heartbeat(
        &self,
        peer: u64,
        beat: HeartbeatRequest,
        faults: FaultReport,
        links: LinkReport,
    ) -> PeerResponse {
        // Other tasks are woken if the peer is new, has restarted, is heard again after a silence,
        // or has just seen its leader crash.
        let has_peer_changed = self.detector.on_heartbeat(peer, &beat, faults, links);
        if has_peer_changed {
            self.peers.links.note_peer_change();
        }
        if let Some(link) = self.peers.links.find(peer) {
            link.times().observe_disk(Duration::from_millis(beat.oldest_sync_ms), beat.last.index);
        }
        // For a while after it has won, a leader describes its election in its heartbeats.
        if let Some(election) = beat.election {
            self.elections.reported(election);
        }
        PeerResponse::Heartbeat(self.pong())
    }

    /// Whether openraft may see an append of a log stream. A follower that has used up the reserve
    /// of its disk takes no entries, so that a snapshot still fits.
    pub(crate) async fn admits(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let has_room = request.entries.is_empty() || !self.disk_space.is_exhausted();
        has_room && self.append_guard.admits(request).await
    }

    /// Tells the failure detector that `peer` has sent an append, unless its term is outdated.
    pub(crate) fn note_append(&self, peer: u64, vote: &Vote) {
        if vote.leader_id.term >= self.leadership.borrow().term {
            self.detector.append_arrived(peer, vote.leader_id.term);
        }
    }

    /// Proposes an entry that records a loss of data: a member has acknowledged writes that the
    /// rest of the cluster lacks.
    async fn record_loss(&self, loss: RecordedLoss) -> PeerResponse {
        let command = Command::Site(Box::new(SiteCommand::RecordLoss(loss)));
        let body = Proposal::by_system(command).to_bytes().expect("a loss is three numbers");
        PeerResponse::Forwarded(self.propose_forwarded(vec![body], ForwardOptions::default()).await)
    }

    /// The state of autopilot, if this node is the leader.
    pub(crate) fn autopilot_here(&self, limit: usize) -> Result<AutopilotState, MembershipError> {
        if !self.leadership.borrow().leads {
            return Err(MembershipError::NoLeader);
        }
        let enabled = self.store.read(|store| store.settings().autopilot);
        Ok(self.autopilot.report(enabled, self.peers.node_id, limit))
    }

    /// This node's state, as the response to a ping or a heartbeat.
    pub(crate) fn pong(&self) -> HeartbeatResponse {
        let metrics = self.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        let leadership = *self.leadership.borrow();
        let now = Instant::now();
        HeartbeatResponse {
            term: leadership.term,
            leads: leadership.leads,
            committed_index: Self::committed_at_most(&metrics, leadership.term),
            // The only voter is a quorum by itself.
            quorum_age_ms: if leadership.alone {
                Some(0)
            } else {
                metrics.last_quorum_acked.map(|acked| whole_ms(now.since(acked.0)))
            },
            oldest_sync_ms: self.storage.progress().oldest_unfinished.map(whole_ms),
        }
    }

    /// An upper bound of the commit index. Until an entry of its own term is committed, a new
    /// leader does not know which entries its predecessors committed, only that its log holds all
    /// of them (Raft paper, 5.4 and 8).
    fn committed_at_most(metrics: &RaftDataMetrics<TypeConfig>, term: u64) -> u64 {
        let index = |last: &Option<LogId>| last.as_ref().map_or(0, |last| last.index);
        let committed = &metrics.cluster_committed;
        if committed.as_ref().is_some_and(|last| *last.leader_id == term) {
            index(committed)
        } else {
            index(committed).max(index(&metrics.last_log))
        }
    }

    /// If this leader's lease has only just expired, waits briefly for a quorum to renew it. That
    /// happens when round trips suddenly get slower. openraft rejects writes without a lease, and a
    /// follower's retry would cost another round trip.
    async fn await_lease(&self) {
        let mut leadership = self.leadership.clone();
        while matches!(
            *leadership.borrow_and_update(),
            KnownLeader { leads: true, alone: false, .. }
        ) {
            let acked = self.raft.data_metrics().borrow_watched().last_quorum_acked;
            let Some(acked) = acked else { return };
            let timeouts = self.peers.timeouts();
            let quorum_acked_at = acked.0;
            let give_up_at = quorum_acked_at + timeouts.leader_progress();
            let has_lease = quorum_acked_at.elapsed() < timeouts.lease();
            if has_lease || !pause_before_retry(&mut leadership, give_up_at).await {
                return;
            }
        }
    }

    /// Proposes the encoded proposals that a follower forwarded, and returns their outcomes in
    /// order. If this node does not lead, each fails with `NotLeader`.
    async fn propose_forwarded(
        &self,
        bodies: Vec<Bytes>,
        forward_options: ForwardOptions,
    ) -> Vec<Result<Applied, ProposalFailure>> {
        self.await_lease().await;
        let leads = self.leadership.borrow().leads;
        // The tracing spans of some proposals, sorted by their position in `bodies`. Such a
        // proposal gets a stopwatch, which continues the follower's trace on this node.
        let mut traced = forward_options.traced.into_iter().peekable();
        let submit = |(position, body)| {
            if !leads {
                return Err(ProposalFailure::NotLeader);
            }
            let span = traced.next_if(|(traced_position, _span)| *traced_position == position);
            let stopwatch = span.and_then(|(_position, span)| self.recorder.resume(span));
            self.proposals
                .submit_as(body, ProposeOptions { is_urgent: forward_options.is_urgent, stopwatch })
        };
        let submitted: Vec<_> = (0..).zip(bodies).map(submit).collect();
        let mut outcomes = Vec::with_capacity(submitted.len());
        for outcome in submitted {
            outcomes.push(match outcome {
                Ok(submitted) => submitted.outcome.await.unwrap_or(Err(ProposalFailure::Unknown)),
                Err(failure) => Err(failure),
            });
        }
        outcomes
    }
}

fn vote_response(outcome: Result<VoteResponse<TypeConfig>, impl Error>) -> PeerResponse {
    match outcome {
        Ok(response) => PeerResponse::Vote(response.into_message()),
        Err(error) => PeerResponse::Refused(with_causes(&error)),
    }
}
