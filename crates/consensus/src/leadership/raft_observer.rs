//! Publishes leadership and membership from openraft's metrics.

use std::sync::Arc;

use mainstay_peer::{link::PeerLinks, membership::StoredMembership};
use openraft::{ServerState, async_runtime::WatchReceiver as _};
use tokio::sync::watch;
use tracing::{error, info};

use crate::{
    apply::RaftHandle,
    health::failure_detection::{LeaderClaim, PeerMonitor},
    raft::{messages::Convert, type_config},
    status::{Role, known_leader::KnownLeader},
};

/// What leadership and membership follow from. The metrics also change with each append that a
/// follower gets, which must wake no other task.
#[derive(Clone, PartialEq, Eq)]
struct ObservedState {
    claim: LeaderClaim,
    term: u64,
    leader: Option<u64>,
    state: ServerState,
    members: Arc<type_config::StoredMembership>,
}

/// Publishes who leads and who the members are, for as long as openraft runs. The sources are
/// openraft's metrics and the claims of peers that say they lead. When the members change, this
/// also updates the links and the failure detector.
pub(crate) async fn follow(
    raft: RaftHandle,
    node_id: u64,
    leadership: watch::Sender<KnownLeader>,
    membership: watch::Sender<Arc<StoredMembership>>,
    links: Arc<PeerLinks>,
    detector: PeerMonitor,
) {
    let mut metrics = raft.server_metrics();
    let mut claims = detector.claims();
    let mut last_observed = None;
    loop {
        let claim = *claims.borrow_and_update();
        let observed = {
            let metrics = metrics.borrow_watched();
            ObservedState {
                claim,
                term: metrics.vote.leader_id.term,
                leader: metrics.current_leader,
                state: metrics.state,
                members: Arc::clone(&metrics.membership_config),
            }
        };
        if last_observed.as_ref() != Some(&observed) {
            let members = Arc::new((*observed.members).clone().into_message());
            let before = *leadership.borrow();
            let next = next_leadership(before, &observed, &members, node_id);
            if **membership.borrow() != *members {
                follow_members(&members, node_id, &links, &detector);
                membership.send_replace(members);
            }
            leadership.send_replace(next);
            if before.leader != next.leader {
                log_leader_change(next);
            }
            last_observed = Some(observed);
        }
        tokio::select! {
            changed = metrics.changed() => if changed.is_err() { return },
            // The detector lives as long as this task.
            _changed = claims.changed() => {}
        }
    }
}

/// Computes who leads, as seen by the node `node_id`, from its previous view `before` and the newly
/// `observed` state.
///
/// openraft reports a new leader only once this node has saved its vote, so a node whose disk hangs
/// would keep naming the old leader, or itself. A member that says in a heartbeat that it leads
/// (`claim`) is therefore believed if its term is later than openraft's, or if it is the same term
/// and openraft knows no leader. Safety does not depend on that: a node that is wrongly taken for
/// the leader rejects requests.
fn next_leadership(
    before: KnownLeader,
    observed: &ObservedState,
    members: &StoredMembership,
    node_id: u64,
) -> KnownLeader {
    let ObservedState { claim, mut term, mut leader, state, .. } = *observed;
    let mut role = role(state, members, node_id);
    let is_claim_newer = claim.term > term || (claim.term == term && leader.is_none());
    if is_claim_newer && members.record(claim.leader).is_some() {
        term = claim.term;
        leader = Some(claim.leader);
        if matches!(role, Role::Leader | Role::Candidate) {
            role = Role::Follower;
        }
    }
    KnownLeader {
        term,
        leader,
        changed_at: before.changed_at_when_next_is(leader),
        leads: role == Role::Leader,
        alone: members.voter_ids().all(|id| id == node_id),
        role,
        changes: before.changes + u64::from(leader != before.leader && leader.is_some()),
    }
}

/// After a membership change, creates links to the other `members` and has the failure detector
/// watch them. Former members lose their links and are forgotten.
fn follow_members(
    members: &StoredMembership,
    node_id: u64,
    links: &Arc<PeerLinks>,
    detector: &PeerMonitor,
) {
    links.set_peer_urls(members.records().map(|(_id, record)| record));
    for (id, record) in members.records().filter(|(id, _record)| **id != node_id) {
        // Creates the link if there is none, and follows a change of the member's address.
        links.to(*id, record);
    }
    links.retain(|id| members.record(id).is_some());
    links.peer_versions().retain(
        |id| members.record(id).is_some(),
        |address| members.records().any(|(_id, record)| record.peer_address == address),
    );
    let peers = members.records().map(|(id, _record)| *id);
    detector.watch_only(peers.filter(|id| *id != node_id));
}

/// Called when openraft has ended although the node is not stopping. Publishes its fatal error as
/// the node's `failure`, unless one is set already.
pub(crate) fn note_end(raft: &RaftHandle, failure: &watch::Sender<Option<String>>) {
    let metrics = raft.metrics();
    let Err(fatal) = &metrics.borrow_watched().running_state else { return };
    failure.send_if_modified(|failure| {
        let is_new = failure.is_none();
        if is_new {
            error!(error = %fatal, "consensus has stopped");
            *failure = Some(format!("consensus has stopped and needs a restart: {fatal}"));
        }
        is_new
    });
}

fn log_leader_change(now: KnownLeader) {
    match now.leader {
        Some(leader) => info!(term = now.term, leader, "there is a leader"),
        None => info!(term = now.term, "there is no leader now"),
    }
}

/// The role of the node `node_id`, from openraft's `state` and the members.
fn role(state: ServerState, members: &StoredMembership, node_id: u64) -> Role {
    match state {
        ServerState::Leader => Role::Leader,
        ServerState::Candidate => Role::Candidate,
        ServerState::Follower => Role::Follower,
        // A node whose storage has failed is still a member, and serves stale reads.
        ServerState::Shutdown if members.is_voter(node_id) => Role::Follower,
        ServerState::Learner | ServerState::Shutdown if members.record(node_id).is_some() => {
            Role::Learner
        }
        ServerState::Learner | ServerState::Shutdown => Role::Outsider,
    }
}
