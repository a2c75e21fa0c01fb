//! The *grant*: the permission that a node needs before a repair takes it out of its cluster. It
//! ensures that only one member is away at a time, and that a quorum remains.
//!
//! The leader polls the voters and decides by [`grant_rules`](super::grant_rules). It stores
//! nothing, so a leader change does not matter. For the same reason, a node that only wants to
//! restart from its own disk can poll the voters itself if no leader responds.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::future::join_all;
use mainstay_peer::message::{
    Application, PeerRequest, PeerResponse, RepairGrantKind, RepairRequest, RepairResponse,
    VoterReport,
};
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

impl RunningNode {
    /// Responds to `peer` about a repair *grant*: the permission that a member needs before a
    /// repair takes it out of the cluster.
    ///
    /// - `Grant` asks for that permission. This node decides on it only if it leads.
    /// - `Poll` comes from a node that is deciding on a grant, and `Withdraw` follows if the grant
    ///   was denied. Any node responds to both with a report of its own condition.
    pub(crate) async fn respond_about_grant(
        &self,
        peer: u64,
        request: RepairRequest,
    ) -> PeerResponse {
        let leads = self.member.leading_term().is_some();
        match request {
            RepairRequest::Poll(_) | RepairRequest::Withdraw(_) => {
                match self.voter_report(&request) {
                    Some(report) => PeerResponse::Repair(RepairResponse::Polled(report)),
                    None => PeerResponse::Refused("this node is shutting down".to_owned()),
                }
            }
            RepairRequest::Grant { kind, name } if leads => {
                let decision = self.poll_and_decide(peer, &name, kind).await;
                PeerResponse::Repair(decision.map_or_else(
                    |why| RepairResponse::Denied(why.to_string()),
                    RepairResponse::Granted,
                ))
            }
            RepairRequest::Grant { .. } => PeerResponse::Refused("it does not lead".to_owned()),
        }
    }

    /// Asks for a *grant*: the permission to take this node out of its cluster for a repair of this
    /// `kind`. Normally the leader decides. This node decides for itself if it is the leader, or if
    /// it only wants to restart and no leader responds.
    ///
    /// # Errors
    /// Why there is no grant now.
    pub(super) async fn acquire_grant(&self, kind: RepairGrantKind) -> Result<(), GrantDenial> {
        let name = &self.member.identity.name;
        // This node counts as holding a grant even while it asks for one. So if two members ask at
        // the same time, at least one sees the other.
        self.state.hold_grant();
        let decision = match self.ask_leader_for_grant(kind, name).await {
            Some(decision) => decision,
            None if kind == RepairGrantKind::Restart || self.member.leading_term().is_some() => {
                self.poll_and_decide(self.peers.node_id, name, kind).await.map(drop)
            }
            None => Err(GrantDenial::NoLeader),
        };
        match decision {
            Ok(()) => self.buggify.note(|| NodeEvent::RepairGranted { is_voter: self.is_voter() }),
            Err(_) => self.release_grant(),
        }
        decision
    }

    /// Gives up this node's repair grant, or its request for one, so that other members can get
    /// one.
    pub(super) fn release_grant(&self) {
        self.state.release_grant();
        self.buggify.note(|| NodeEvent::RepairGrantReleased);
    }

    fn is_voter(&self) -> bool {
        self.peers.membership.borrow().is_voter(self.peers.node_id)
    }

    /// Asks the leader for a repair grant, and returns its decision. `None` if there is no other
    /// node that leads and responds.
    async fn ask_leader_for_grant(
        &self,
        kind: RepairGrantKind,
        name: &str,
    ) -> Option<Result<(), GrantDenial>> {
        let leader = self.member.leader()?;
        let request = PeerRequest::Repair(RepairRequest::Grant { kind, name: name.to_owned() });
        match self.call(leader, &request).await? {
            PeerResponse::Repair(RepairResponse::Granted(_peers)) => Some(Ok(())),
            PeerResponse::Repair(RepairResponse::Denied(why)) => {
                Some(Err(GrantDenial::ByLeader(why)))
            }
            _ => None,
        }
    }

    /// Decides whether `member` gets a *grant*: the permission to leave the cluster for a repair of
    /// this `kind`. If it does, returns the peer addresses of the other members.
    ///
    /// The voters are polled for their condition. Each also remembers the poll as an *application*,
    /// so that later decisions know that `member` may be away. After a denial they are told to
    /// forget it.
    async fn poll_and_decide(
        &self,
        member: u64,
        name: &str,
        kind: RepairGrantKind,
    ) -> Result<Vec<String>, GrantDenial> {
        let peers = &self.peers;
        let membership = Arc::clone(&peers.membership.borrow());
        let Some(record) = membership.record(member).filter(|record| record.name == name) else {
            return Err(GrantDenial::NotMember(member, name.to_owned()));
        };
        let is_voter = membership.is_voter(member);
        let stays_learner =
            !is_voter && record.reservation.is_some_and(|reservation| reservation.is_learner);
        // A rebuilt node joins again as a new member and would be promoted to voter, which must not
        // happen to a permanent learner.
        if kind == RepairGrantKind::Rebuild && stays_learner {
            return Err(GrantDenial::StaysLearner);
        }
        let polled: Vec<u64> =
            membership.voter_ids().chain((!is_voter).then_some(member)).collect();
        let application = Application { member, number: world::random_u64() };
        let mut reports = self.poll_all(&polled, RepairRequest::Poll(application)).await;
        planted!(
            self.buggify,
            TwoRepairsAtOnce,
            reports.values_mut().for_each(|report| report.is_repairing = false)
        );
        let name_of = |id| membership.record(id).map_or("", |record| record.name.as_str());
        let have_members_changed = peers.membership.borrow().entry != membership.entry;
        let denial = match decide(member, kind, membership.voter_sets(), &reports) {
            // The quorum was counted among voters that may no longer be the current ones.
            Ok(()) if have_members_changed => GrantDenial::MembersChanging,
            Ok(()) => return Ok(membership.other_addresses(member).cloned().collect()),
            Err(Denial::Busy(id)) => GrantDenial::Busy(name_of(id).to_owned()),
            Err(Denial::Silent(id)) => GrantDenial::Silent(name_of(id).to_owned()),
            Err(Denial::NeededForQuorum) => GrantDenial::NeededForQuorum,
            Err(Denial::NoSoundQuorum) => GrantDenial::NoSoundQuorum,
            Err(Denial::StillRuns) => GrantDenial::StillRuns,
        };
        let responders: Vec<u64> = reports.into_keys().collect();
        self.poll_all(&responders, RepairRequest::Withdraw(application)).await;
        Err(denial)
    }

    /// Sends `request` to the members `ids` concurrently, and returns the reports of those that
    /// respond.
    async fn poll_all(&self, ids: &[u64], request: RepairRequest) -> BTreeMap<u64, VoterReport> {
        let polls: Vec<_> = ids.iter().map(|id| self.poll(*id, request.clone())).collect();
        join_all(polls).await.into_iter().flatten().collect()
    }

    /// Sends `request` to the member `id`, which may be this node, and returns that id with the
    /// member's report; `None` if it does not respond.
    async fn poll(&self, id: u64, request: RepairRequest) -> Option<(u64, VoterReport)> {
        if id == self.peers.node_id {
            return Some((id, self.voter_report(&request)?));
        }
        let link = self.peers.links.find(id)?;
        match link.control.call(&PeerRequest::Repair(request)).await {
            Ok(PeerResponse::Repair(RepairResponse::Polled(report))) => Some((id, report)),
            Ok(_) | Err(_) => None,
        }
    }

    /// Records or withdraws the application in `request`: a member's request for a *grant*, the
    /// permission to leave the cluster for a repair. Then reports this node's own condition to the
    /// node that decides on that grant.
    ///
    /// Returns `None` if this node is shutting down, so that it does not count towards the quorum
    /// that must remain.
    fn voter_report(&self, request: &RepairRequest) -> Option<VoterReport> {
        match request {
            RepairRequest::Poll(application) => self.state.note(*application),
            RepairRequest::Withdraw(application) => self.state.withdraw(*application),
            RepairRequest::Grant { .. } => {}
        }
        let is_leaving = *self.member.leaving.borrow();
        (!is_leaving).then(|| VoterReport {
            is_repairing: self.state.holds_grant(),
            is_sound: self.store.is_trusted(),
            applicants: self.state.applicants(),
        })
    }
}
