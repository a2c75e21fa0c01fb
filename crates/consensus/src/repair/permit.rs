//! The permit that a node needs before a repair takes it away from its cluster.
//!
//! The leader polls the voters and decides by [`permit_rules`](super::permit_rules). It stores
//! nothing, so a change of leader changes nothing. For the same reason, a node that only wants to
//! start again from its own disk polls the voters itself if no leader can.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use mainstay_world::{self as world, Buggify};
use tokio::sync::watch;

use crate::{
    apply::SharedStore,
    leader::KnownLeader,
    peer::{
        message::{
            Application, PeerRequest, PeerResponse, PermitKind, RepairRequest, RepairResponse,
            VoterReport,
        },
        peers::Peers,
    },
    repair::{
        permit_rules::{Denial, decide},
        state::RepairState,
    },
    sabotage,
    versions::REPAIRS_SINCE,
};

/// The time limit for the report of a voter.
const POLL_DEADLINE: Duration = Duration::from_millis(500);

/// The time limit for the decision of the leader.
pub(super) const PERMIT_DEADLINE: Duration = Duration::from_secs(2);

/// Asks for permits and responds to the requests of others; cheap to clone.
#[derive(Clone)]
pub(crate) struct Permits {
    pub(crate) peers: Peers,
    pub(crate) store: SharedStore,
    pub(crate) leadership: watch::Receiver<KnownLeader>,
    /// Whether this node is stopping.
    pub(crate) leaving: watch::Receiver<bool>,
    pub(crate) state: Arc<RepairState>,
    pub(crate) buggify: Buggify,
}

impl Permits {
    /// Responds to a request of `peer`.
    pub(crate) async fn respond(&self, peer: u64, request: RepairRequest) -> PeerResponse {
        let leads = self.leadership.borrow().leads;
        match request {
            RepairRequest::Poll(_) | RepairRequest::Withdraw(_) => match self.report(&request) {
                Some(report) => PeerResponse::Repair(RepairResponse::Polled(report)),
                None => PeerResponse::Refused("this node is shutting down".to_owned()),
            },
            RepairRequest::Permit { kind, name } if leads => {
                let decision = self.decide(peer, &name, kind).await;
                PeerResponse::Repair(
                    decision.map_or_else(RepairResponse::Denied, RepairResponse::Granted),
                )
            }
            RepairRequest::Permit { .. } => PeerResponse::Refused("it does not lead".to_owned()),
        }
    }

    /// Asks for a permit for this node, which has this `name`.
    ///
    /// # Errors
    /// Why there is none now, as a clause.
    pub(super) async fn acquire(&self, kind: PermitKind, name: &str) -> Result<(), String> {
        self.state.hold_permit();
        let decision = match self.ask_leader(kind, name).await {
            Some(decision) => decision,
            None if kind == PermitKind::Restart || self.leadership.borrow().leads => {
                self.decide(self.peers.node_id, name, kind).await.map(drop)
            }
            None => Err("no leader responds that can grant it".to_owned()),
        };
        match decision {
            // Notes whether the node has a vote.
            Ok(()) => self.buggify.note("repair.permitted", || [u64::from(self.is_voter())]),
            Err(_) => self.release(),
        }
        decision
    }

    /// Lets other members have their turn.
    pub(super) fn release(&self) {
        self.state.release_permit();
        self.buggify.note("repair.released", || []);
    }

    fn is_voter(&self) -> bool {
        self.peers.membership.borrow().voter_ids().any(|id| id == self.peers.node_id)
    }

    /// The decision of another node that leads; `None` if none gives one.
    async fn ask_leader(&self, kind: PermitKind, name: &str) -> Option<Result<(), String>> {
        let leader = self.leadership.borrow().leader?;
        let links = &self.peers.links;
        let link =
            links.find(leader).filter(|_| links.peer_versions().speaks(leader, REPAIRS_SINCE))?;
        let request = PeerRequest::Repair(RepairRequest::Permit { kind, name: name.to_owned() });
        match link.forward.call(&request, PERMIT_DEADLINE).await {
            Ok(PeerResponse::Repair(RepairResponse::Granted(_peers))) => Some(Ok(())),
            Ok(PeerResponse::Repair(RepairResponse::Denied(why))) => Some(Err(why)),
            Ok(_) | Err(_) => None,
        }
    }

    /// Polls the voters and decides; returns the peer addresses of the other members.
    async fn decide(
        &self,
        member: u64,
        name: &str,
        kind: PermitKind,
    ) -> Result<Vec<String>, String> {
        let membership = Arc::clone(&self.peers.membership.borrow());
        let Some(record) = membership.get_node(&member).filter(|record| record.name == name) else {
            return Err(format!("no member has the id {member} and the name {name}"));
        };
        let is_voter = membership.voter_ids().any(|id| id == member);
        if kind == PermitKind::Rebuild
            && !is_voter
            && record.reservation.is_some_and(|reservation| reservation.is_learner)
        {
            return Err("it is to stay a learner, which a new node would not".to_owned());
        }
        let polled: Vec<u64> =
            membership.voter_ids().chain((!is_voter).then_some(member)).collect();
        let application = Application { member, number: world::random_u64() };
        let mut reports = self.poll_all(&polled, RepairRequest::Poll(application)).await;
        for (id, report) in &mut reports {
            // A member of an older protocol cannot be asked for its state.
            report.is_sound &= kind != PermitKind::ReplaceState
                || *id == self.peers.node_id
                || self.peers.links.peer_versions().speaks(*id, REPAIRS_SINCE);
            report.is_repairing = sabotage::is_repairing(&self.buggify, report.is_repairing);
        }
        let name_of = |id| membership.get_node(&id).map_or("", |record| record.name.as_str());
        let is_changed = self.peers.membership.borrow().log_id() != membership.log_id();
        let denial = match decide(member, kind, membership.get_joint_config(), &reports) {
            Ok(()) => is_changed.then(|| "the members are changing".to_owned()),
            Err(Denial::Busy(id)) => Some(format!("{} is being repaired", name_of(id))),
            Err(Denial::Silent(id)) => {
                Some(format!("{} does not respond, and may be under repair", name_of(id)))
            }
            Err(Denial::NeededForQuorum) => {
                Some("the other voters that respond are no quorum".to_owned())
            }
            Err(Denial::NoSoundQuorum) => {
                Some("the other voters that respond with a sound store are no quorum".to_owned())
            }
            Err(Denial::StillRuns) => Some("a node with the same id is running".to_owned()),
        };
        if let Some(why) = denial {
            let responding: Vec<u64> = reports.into_keys().collect();
            self.poll_all(&responding, RepairRequest::Withdraw(application)).await;
            return Err(why);
        }
        let others = membership.nodes().filter(|(id, _record)| **id != member);
        Ok(others.map(|(_id, record)| record.peer_address.clone()).collect())
    }

    /// Sends `request` to these nodes; returns the reports of those that respond.
    async fn poll_all(&self, ids: &[u64], request: RepairRequest) -> BTreeMap<u64, VoterReport> {
        let polls: Vec<_> = ids.iter().map(|id| self.poll(*id, request.clone())).collect();
        join_all(polls).await.into_iter().flatten().collect()
    }

    async fn poll(&self, id: u64, request: RepairRequest) -> Option<(u64, VoterReport)> {
        if id == self.peers.node_id {
            return Some((id, self.report(&request)?));
        }
        let link = self.peers.links.find(id)?;
        let speaks = || self.peers.links.peer_versions().speaks(id, REPAIRS_SINCE);
        if !speaks() {
            // Its version is known once it is connected. An older one repairs nothing.
            link.control.call(&PeerRequest::Ping, POLL_DEADLINE).await.ok()?;
            if !speaks() {
                let report = VoterReport { is_repairing: false, is_sound: true, applicants: None };
                return Some((id, report));
            }
        }
        match link.control.call(&PeerRequest::Repair(request), POLL_DEADLINE).await {
            Ok(PeerResponse::Repair(RepairResponse::Polled(report))) => Some((id, report)),
            Ok(_) | Err(_) => None,
        }
    }

    /// Notes `request`, and returns this node's report; a node that is stopping counts as silent.
    fn report(&self, request: &RepairRequest) -> Option<VoterReport> {
        match request {
            RepairRequest::Poll(application) => self.state.note(*application),
            RepairRequest::Withdraw(application) => self.state.withdraw(*application),
            RepairRequest::Permit { .. } => {}
        }
        let is_leaving = *self.leaving.borrow();
        (!is_leaving).then(|| VoterReport {
            is_repairing: self.state.holds_permit(),
            is_sound: self.store.is_trusted(),
            applicants: self.state.applicants(),
        })
    }
}
