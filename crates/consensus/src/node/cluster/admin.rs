//! Requests of operators. Any node accepts them; a follower forwards them to the leader, which
//! decides.

use std::time::Duration;

use mainstay_peer::{
    link::{PeerLink, channel::RpcFailure},
    message::{
        AutopilotState, CompletedLeaderTransfer, ElectionCause, HandOverError, MemberChange,
        MemberRequest, MembershipError, PeerRequest, PeerResponse,
    },
};
use mainstay_world::{BoxFuture, Instant};

use crate::{
    network::leader_call::CalledLeader,
    node::{cluster::Cluster, raft_node::RaftNode, signals::pause_before_retry},
    status::known_leader::KnownLeader,
};

impl Cluster {
    /// Transfers leadership to `to`, or to the most suitable voter. A follower forwards the
    /// request.
    ///
    /// # Errors
    /// [`HandOverError`]: the transfer was refused and the leader stays, or the outcome is unknown.
    pub fn hand_over(
        &self,
        to: Option<u64>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<CompletedLeaderTransfer, HandOverError>> {
        Box::pin(async move {
            let running = self.core.running().ok_or(HandOverError::NotReady)?;
            if *self.core.signals.stopping.borrow() {
                return Err(HandOverError::ShuttingDown);
            }
            let leadership = *self.core.signals.leadership.borrow();
            if leadership.leads {
                return running.transfer.run_until(to, ElectionCause::Operator, deadline).await;
            }
            let leader = leadership.leader.ok_or(HandOverError::NoLeader)?;
            if to == Some(leader) {
                return Err(HandOverError::AlreadyLeads { id: leader });
            }
            let link = running.peers.links.find(leader).ok_or(HandOverError::NoLeader)?;
            match self
                .call_leader(&running, &link, leadership, PeerRequest::HandOver(to), deadline)
                .await
            {
                Ok(PeerResponse::HandedOver(outcome)) => outcome,
                Err(error) if error.is_outcome_unknown() => Err(HandOverError::OutcomeUnknown),
                Ok(_) | Err(_) => Err(HandOverError::NoLeader),
            }
        })
    }

    /// What [`Self::hand_over`] would do, as far as this node can tell; changes nothing.
    ///
    /// # Errors
    /// [`HandOverError`]: the transfer would be refused.
    pub fn dry_run_hand_over(
        &self,
        to: Option<u64>,
    ) -> BoxFuture<'_, Result<CompletedLeaderTransfer, HandOverError>> {
        Box::pin(async move {
            let running = self.core.running().ok_or(HandOverError::NotReady)?;
            let KnownLeader { leader, term, .. } = *self.core.signals.leadership.borrow();
            let from = leader.ok_or(HandOverError::NoLeader)?;
            let wanted = running.transfer.choose(to, from, ElectionCause::Operator).await?;
            Ok(CompletedLeaderTransfer { from, wanted, leader: wanted, term, took: Duration::ZERO })
        })
    }

    /// Changes the members; a dry run only returns what the change would do. A follower forwards
    /// the request. While there is no leader, it is retried until `deadline`.
    ///
    /// # Errors
    /// [`MembershipError`]: the change was refused and had no effect, or the outcome is unknown.
    pub fn change_members<'a>(
        &'a self,
        request: &'a MemberRequest,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<MemberChange, MembershipError>> {
        Box::pin(async move {
            let mut leadership = self.core.signals.leadership.subscribe();
            loop {
                if *self.core.signals.stopping.borrow() {
                    return Err(MembershipError::ShuttingDown);
                }
                let outcome = self.try_change_members(request, deadline).await;
                let may_retry = matches!(outcome, Err(MembershipError::NoLeader));
                // Mark the leadership as seen, so that only a later change ends the pause early.
                leadership.borrow_and_update();
                if !may_retry || !pause_before_retry(&mut leadership, deadline).await {
                    return outcome;
                }
            }
        })
    }

    /// Runs a membership change on this node if it leads, or else sends it to the leader once.
    async fn try_change_members(
        &self,
        request: &MemberRequest,
        deadline: Instant,
    ) -> Result<MemberChange, MembershipError> {
        let running = self.core.running().ok_or(MembershipError::NotReady)?;
        let leadership = *self.core.signals.leadership.borrow();
        if leadership.leads {
            return running.member_changes.run(request, deadline).await;
        }
        let link = leader_link(leadership, &running).ok_or(MembershipError::NoLeader)?;
        let call = PeerRequest::ChangeMembers(request.clone());
        match self.call_leader(&running, &link, leadership, call, deadline).await {
            Ok(PeerResponse::MembersChanged(outcome)) => *outcome,
            Err(error) if error.is_outcome_unknown() => Err(MembershipError::OutcomeUnknown),
            Ok(_) | Err(_) => Err(MembershipError::NoLeader),
        }
    }

    /// The leader's automatic decisions about members, at most `limit` of the latest ones.
    ///
    /// # Errors
    /// [`MembershipError`]: no leader responds.
    pub fn autopilot(
        &self,
        limit: usize,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<AutopilotState, MembershipError>> {
        Box::pin(async move {
            let running = self.core.running().ok_or(MembershipError::NotReady)?;
            let leadership = *self.core.signals.leadership.borrow();
            if leadership.leads {
                return running.autopilot_here(limit);
            }
            let link = leader_link(leadership, &running).ok_or(MembershipError::NoLeader)?;
            match self
                .call_leader(
                    &running,
                    &link,
                    leadership,
                    PeerRequest::Autopilot(limit as u64),
                    deadline,
                )
                .await
            {
                Ok(PeerResponse::Autopilot(state)) => *state,
                Ok(_) | Err(_) => Err(MembershipError::NoLeader),
            }
        })
    }

    /// Sends a request to the leader at the other end of `link`, and waits for the response. `seen`
    /// is the view of leadership from which the caller chose that node. The call fails at the
    /// deadline. If that node is deposed meanwhile, it gets only a short grace period to respond.
    async fn call_leader(
        &self,
        running: &RaftNode,
        link: &PeerLink,
        seen: KnownLeader,
        call: PeerRequest,
        deadline: Instant,
    ) -> Result<PeerResponse, RpcFailure> {
        let leadership = self.core.signals.leadership.subscribe();
        let called = CalledLeader { node: link.node_id, seen, leadership };
        let call = link.forward.call_within(&call, deadline.since(Instant::now()));
        // A leader that has transferred leadership responds after the election, which takes as long
        // as the disks and links of the other voters need.
        let links = running.peers.links.all();
        let longest = links.iter().map(|link| link.times().timeouts().hand_over()).max();
        let deposed_grace = longest.unwrap_or_default() / 2;
        let when_deposed = || ();
        called.response(call, deposed_grace, when_deposed).await
    }
}

/// The link to the leader. A node whose address changed is not contacted by the leader, and finds
/// it only by asking all members.
fn leader_link(leadership: KnownLeader, running: &RaftNode) -> Option<PeerLink> {
    let claims = || running.peers.links.all().into_iter().find(|link| link.claims_to_lead());
    let named = leadership.leader.and_then(|leader| running.peers.links.find(leader));
    named.or_else(claims)
}
