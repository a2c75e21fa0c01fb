//! The grant that a node needs before a repair takes it away from its cluster.
//!
//! The leader polls the voters and decides by [`grant_rules`](super::grant_rules). It stores
//! nothing, so a change of leader changes nothing. For the same reason, a node that only wants to
//! start again from its own disk polls the voters itself if no leader can.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::future::join_all;
use mainstay_peer::message::{
    Application, PeerRequest, PeerResponse, RepairGrantKind, RepairRequest, RepairResponse,
    VoterReport,
};
use mainstay_replica::versions::REPAIRS_SINCE;
use mainstay_world::{self as world, NodeEvent, planted};

use crate::running::{
    RunningNode,
    grant_rules::{Denial, decide},
};

/// Why a member may not leave for a repair now, as a clause.
#[derive(Debug, thiserror::Error)]
pub(super) enum GrantDenial {
    /// No leader was reached.
    #[error("no leader responds that can give it")]
    NoLeader,
    /// The leader has denied it, with this reason.
    #[error("{0}")]
    ByLeader(String),
    /// No member has this id and name.
    #[error("no member has the id {0} and the name {1}")]
    NotMember(u64, String),
    /// A new node in its place would get a vote.
    #[error("it is to stay a learner, which a new node would not")]
    StaysLearner,
    /// The members have changed during the poll.
    #[error("the members are changing")]
    MembersChanging,
    /// The member with this name has a grant.
    #[error("{0} is being repaired")]
    Busy(String),
    /// The member with this name may have one.
    #[error("{0} does not respond, and may be under repair")]
    Silent(String),
    /// Its vote is needed.
    #[error("the other voters that respond are no quorum")]
    NeededForQuorum,
    /// No quorum could give it a sound state.
    #[error("the other voters that respond with a sound store are no quorum")]
    NoSoundQuorum,
    /// Its former self still runs.
    #[error("a node with the same id is running")]
    StillRuns,
}

/// Asks for grants and responds to the requests of others.
pub(super) struct RepairGrants<'a> {
    pub(super) node: &'a RunningNode,
}

impl RepairGrants<'_> {
    /// Responds to a request of `peer`.
    pub(crate) async fn respond(&self, peer: u64, request: RepairRequest) -> PeerResponse {
        let leads = self.node.member.leading_term().is_some();
        match request {
            RepairRequest::Poll(_) | RepairRequest::Withdraw(_) => match self.report(&request) {
                Some(report) => PeerResponse::Repair(RepairResponse::Polled(report)),
                None => PeerResponse::Refused("this node is shutting down".to_owned()),
            },
            RepairRequest::Grant { kind, name } if leads => {
                let decision = self.decide(peer, &name, kind).await;
                PeerResponse::Repair(decision.map_or_else(
                    |why| RepairResponse::Denied(why.to_string()),
                    RepairResponse::Granted,
                ))
            }
            RepairRequest::Grant { .. } => PeerResponse::Refused("it does not lead".to_owned()),
        }
    }

    /// Asks for a grant for this node.
    ///
    /// # Errors
    /// Why there is none now, as a clause.
    pub(super) async fn acquire(&self, kind: RepairGrantKind) -> Result<(), GrantDenial> {
        let name = &self.node.member.identity.name;
        self.node.state.hold_grant();
        let decision = match self.ask_leader(kind, name).await {
            Some(decision) => decision,
            None if kind == RepairGrantKind::Restart
                || self.node.member.leading_term().is_some() =>
            {
                self.decide(self.node.peers.node_id, name, kind).await.map(drop)
            }
            None => Err(GrantDenial::NoLeader),
        };
        match decision {
            Ok(()) => {
                self.node.buggify.note(|| NodeEvent::RepairGranted { is_voter: self.is_voter() })
            }
            Err(_) => self.release(),
        }
        decision
    }

    /// Lets other members have their turn.
    pub(super) fn release(&self) {
        self.node.state.release_grant();
        self.node.buggify.note(|| NodeEvent::RepairGrantReleased);
    }

    fn is_voter(&self) -> bool {
        self.node.peers.membership.borrow().is_voter(self.node.peers.node_id)
    }

    /// The decision of another node that leads; `None` if none gives one.
    async fn ask_leader(
        &self,
        kind: RepairGrantKind,
        name: &str,
    ) -> Option<Result<(), GrantDenial>> {
        let leader = self.node.member.leader()?;
        let links = &self.node.peers.links;
        let link =
            links.find(leader).filter(|_| links.peer_versions().speaks(leader, REPAIRS_SINCE))?;
        let request = PeerRequest::Repair(RepairRequest::Grant { kind, name: name.to_owned() });
        match link.forward.call(&request).await {
            Ok(PeerResponse::Repair(RepairResponse::Granted(_peers))) => Some(Ok(())),
            Ok(PeerResponse::Repair(RepairResponse::Denied(why))) => {
                Some(Err(GrantDenial::ByLeader(why)))
            }
            Ok(_) | Err(_) => None,
        }
    }

    /// Polls the voters and decides; returns the peer addresses of the other members.
    async fn decide(
        &self,
        member: u64,
        name: &str,
        kind: RepairGrantKind,
    ) -> Result<Vec<String>, GrantDenial> {
        let membership = Arc::clone(&self.node.peers.membership.borrow());
        let Some(record) = membership.record(member).filter(|record| record.name == name) else {
            return Err(GrantDenial::NotMember(member, name.to_owned()));
        };
        let is_voter = membership.is_voter(member);
        if kind == RepairGrantKind::Rebuild
            && !is_voter
            && record.reservation.is_some_and(|reservation| reservation.is_learner)
        {
            return Err(GrantDenial::StaysLearner);
        }
        let polled: Vec<u64> =
            membership.voter_ids().chain((!is_voter).then_some(member)).collect();
        let application = Application { member, number: world::random_u64() };
        let mut reports = self.poll_all(&polled, RepairRequest::Poll(application)).await;
        for (id, report) in &mut reports {
            // A member of an older protocol cannot be asked for its state.
            report.is_sound &= kind != RepairGrantKind::ReplaceState
                || *id == self.node.peers.node_id
                || self.node.peers.links.peer_versions().speaks(*id, REPAIRS_SINCE);
            planted!(self.node.buggify, TwoRepairsAtOnce, report.is_repairing = false);
        }
        let name_of = |id| membership.record(id).map_or("", |record| record.name.as_str());
        let is_changed = self.node.peers.membership.borrow().entry != membership.entry;
        let denial = match decide(member, kind, membership.voter_sets(), &reports) {
            Ok(()) => is_changed.then_some(GrantDenial::MembersChanging),
            Err(Denial::Busy(id)) => Some(GrantDenial::Busy(name_of(id).to_owned())),
            Err(Denial::Silent(id)) => Some(GrantDenial::Silent(name_of(id).to_owned())),
            Err(Denial::NeededForQuorum) => Some(GrantDenial::NeededForQuorum),
            Err(Denial::NoSoundQuorum) => Some(GrantDenial::NoSoundQuorum),
            Err(Denial::StillRuns) => Some(GrantDenial::StillRuns),
        };
        if let Some(why) = denial {
            let responding: Vec<u64> = reports.into_keys().collect();
            self.poll_all(&responding, RepairRequest::Withdraw(application)).await;
            return Err(why);
        }
        Ok(membership.other_addresses(member).cloned().collect())
    }

    /// Sends `request` to these nodes; returns the reports of those that respond.
    async fn poll_all(&self, ids: &[u64], request: RepairRequest) -> BTreeMap<u64, VoterReport> {
        let polls: Vec<_> = ids.iter().map(|id| self.poll(*id, request.clone())).collect();
        join_all(polls).await.into_iter().flatten().collect()
    }

    async fn poll(&self, id: u64, request: RepairRequest) -> Option<(u64, VoterReport)> {
        if id == self.node.peers.node_id {
            return Some((id, self.report(&request)?));
        }
        let link = self.node.peers.links.find(id)?;
        let speaks = || self.node.peers.links.peer_versions().speaks(id, REPAIRS_SINCE);
        if !speaks() {
            // Its version is known once it is connected. An older one repairs nothing.
            link.control.call(&PeerRequest::Ping).await.ok()?;
            if !speaks() {
                let report = VoterReport { is_repairing: false, is_sound: true, applicants: None };
                return Some((id, report));
            }
        }
        match link.control.call(&PeerRequest::Repair(request)).await {
            Ok(PeerResponse::Repair(RepairResponse::Polled(report))) => Some((id, report)),
            Ok(_) | Err(_) => None,
        }
    }

    /// Notes `request`, and returns this node's report; a node that is stopping counts as silent.
    fn report(&self, request: &RepairRequest) -> Option<VoterReport> {
        match request {
            RepairRequest::Poll(application) => self.node.state.note(*application),
            RepairRequest::Withdraw(application) => self.node.state.withdraw(*application),
            RepairRequest::Grant { .. } => {}
        }
        let is_leaving = *self.node.member.leaving.borrow();
        (!is_leaving).then(|| VoterReport {
            is_repairing: self.node.state.holds_grant(),
            is_sound: self.node.store.is_trusted(),
            applicants: self.node.state.applicants(),
        })
    }
}
