//! Answers the calls of peers, on a node that is in a cluster.

use std::time::Duration;

use bytes::Bytes;
use mainstay_kv::outcome::Applied;
use mainstay_world::{Instant, whole_ms, with_causes};
use openraft::{async_runtime::WatchReceiver as _, metrics::RaftDataMetrics};

use crate::{
    node::raft_node::Running,
    peer::message::{
        Answer, AutopilotState, Beat, Call, ElectionCause, Following, HandOver, HandOverError,
        Marks, MemberChange, MemberRequest, MembershipError, Pong, SilenceReport, Troubles,
        Unapplied,
    },
    propose::priority_lanes::Handling,
    raft::type_config::{LogId, TypeConfig, Vote},
};

/// How long a hand-over that another node asked for may take.
const HAND_OVER_DEADLINE: Duration = Duration::from_secs(2);

impl Running {
    /// Handles a call from `peer`.
    pub(crate) async fn answer(&self, peer: u64, call: Call) -> Answer {
        match call {
            Call::Append(request) => {
                let from = request.vote.into();
                match self.raft.append_entries(request.into()).await {
                    Ok(response) => {
                        self.note_append(peer, &from);
                        Answer::Append(response.into())
                    }
                    Err(error) => Answer::Refused(with_causes(&error)),
                }
            }
            Call::Vote(request) => match self.raft.vote(request.into()).await {
                Ok(response) => Answer::Vote(response.into()),
                Err(error) => Answer::Refused(with_causes(&error)),
            },
            Call::PreVote(request) => match self.raft.pre_vote(request.into()).await {
                Ok(response) => Answer::Vote(response.into()),
                Err(error) => Answer::Refused(with_causes(&error)),
            },
            Call::TransferLeader(request, cause) => {
                self.elections.announce(request.from.term, cause);
                match self.raft.handle_transfer_leader(request.into()).await {
                    Ok(response) => Answer::TransferLeader(response.map_err(Into::into)),
                    Err(error) => Answer::Refused(with_causes(&error)),
                }
            }
            Call::Heartbeat(beat) => {
                self.hear(peer, beat, Troubles::default());
                Answer::Pong(self.pong())
            }
            Call::TroubledHeartbeat(beat, troubles) => {
                self.hear(peer, beat, troubles);
                Answer::Pong(self.pong())
            }
            Call::Ping => Answer::Pong(self.pong()),
            Call::Silences(report) => {
                self.note_silences(&report);
                Answer::Pong(self.pong())
            }
            Call::HandOver(to) => Answer::HandedOver(self.hand_over_here(to).await),
            Call::Forward(proposals) => {
                Answer::Forwarded(self.take_forwarded(proposals, Marks::default()).await)
            }
            Call::ForwardMarked(proposals, marks) => {
                Answer::Forwarded(self.take_forwarded(proposals, marks).await)
            }
            Call::ReadIndex => Answer::ReadIndex(self.reads.index().await),
            Call::ReadIndexFor(following) => {
                Answer::ReadIndex(self.reads.index_for(peer, following).await)
            }
            Call::Confirm(following) => {
                Answer::Confirmed(Following::of(&self.storage) == Some(following))
            }
            Call::Autopilot(limit) => {
                let limit = usize::try_from(limit).unwrap_or(usize::MAX);
                Answer::Autopilot(Box::new(self.autopilot_here(limit)))
            }
            Call::ChangeMembers(request) => {
                Answer::MembersChanged(Box::new(self.change_members_here(&request).await))
            }
            Call::Secret(call) => Answer::Secret(self.secret.answer(call).await),
            Call::BirthQuery | Call::BirthNotice(_) => {
                Answer::Refused("this node is in a cluster already".to_owned())
            }
        }
    }

    /// Processes a heartbeat from a peer.
    fn hear(&self, peer: u64, beat: Beat, troubles: Troubles) {
        self.detector.hear(peer, &beat, troubles);
        if let Some(election) = beat.election {
            self.elections.told(election);
        }
    }

    /// Processes a leader's report of members that do not answer, or a reminder to a new leader.
    fn note_silences(&self, report: &SilenceReport) {
        let leadership = *self.leadership.borrow();
        self.autopilot.told_of_silence(report, leadership, &self.detector);
    }

    /// Notes an append that a peer sent under `vote`.
    pub(crate) fn note_append(&self, peer: u64, vote: &Vote) {
        if vote.leader_id.term >= self.leadership.borrow().term {
            self.detector.append_arrived(peer);
        }
    }

    /// Hands leadership over from this node, at an operator's request.
    async fn hand_over_here(&self, to: Option<u64>) -> Result<HandOver, HandOverError> {
        let deadline = Instant::now() + HAND_OVER_DEADLINE;
        self.hand_overs.run(to, ElectionCause::Operator, deadline).await
    }

    /// Changes the members from this node, for a request that another node forwarded.
    async fn change_members_here(
        &self,
        request: &MemberRequest,
    ) -> Result<MemberChange, MembershipError> {
        self.member_changes.run(request, Instant::now() + HAND_OVER_DEADLINE).await
    }

    /// The state of autopilot, if this node is the leader.
    pub(crate) fn autopilot_here(&self, limit: usize) -> Result<AutopilotState, MembershipError> {
        if !self.leadership.borrow().leads {
            return Err(MembershipError::NoLeader);
        }
        let enabled = self.store.read(|store| store.settings().autopilot);
        Ok(self.autopilot.tell(enabled, self.peers.node_id, limit))
    }

    /// This node's state, as the answer to a ping or a heartbeat.
    pub(crate) fn pong(&self) -> Pong {
        let metrics = self.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        let leadership = *self.leadership.borrow();
        let now = Instant::now();
        Pong {
            term: leadership.term,
            leads: leadership.leads,
            committed_index: Self::committed_at_most(&metrics, leadership.term),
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

    /// Proposes what a follower forwarded; returns the outcomes in order.
    async fn take_forwarded(
        &self,
        bodies: Vec<Bytes>,
        marks: Marks,
    ) -> Vec<Result<Applied, Unapplied>> {
        let leads = self.leadership.borrow().leads;
        let mut traced = marks.traced.into_iter().peekable();
        let submit = |(position, body)| {
            if !leads {
                return Err(Unapplied::NotLeader);
            }
            let span = traced.next_if(|(traced, _span)| *traced == position);
            let stopwatch = span.and_then(|(_position, span)| self.recorder.resume(span));
            self.proposals.submit_as(body, Handling { is_urgent: marks.is_urgent, stopwatch })
        };
        let submitted: Vec<_> = (0..).zip(bodies).map(submit).collect();
        let mut outcomes = Vec::with_capacity(submitted.len());
        for outcome in submitted {
            outcomes.push(match outcome {
                Ok(submitted) => submitted.outcome.await.unwrap_or(Err(Unapplied::Unknown)),
                Err(unapplied) => Err(unapplied),
            });
        }
        outcomes
    }
}
