//! The cluster as this node knows it, in the forms of the API.

use mainstay_api::{AllSettings, Cluster, Member, MemberRole, NodeState};
use mainstay_consensus::{MemberStatus, Role, Status};

use crate::node::Node;

pub(crate) fn of(node: &Node) -> Cluster<AllSettings> {
    let status = node.cluster.status();
    let (settings, revision) =
        node.replica.read(|store| (store.settings().clone(), store.revision()));
    Cluster {
        cluster_id: status.cluster_id,
        epoch: node.cluster.site_epoch(),
        term: status.term,
        leader: status.leader,
        revision,
        failures_tolerated: status.failures_tolerated,
        settings: AllSettings(settings),
        members: status.members.values().map(|known| member(known, &status)).collect(),
        node: NodeState {
            id: status.node_id,
            revision,
            last_log_index: status.last_log_index,
            committed_index: status.committed_index,
            applied_index: status.applied_index,
            snapshot_index: status.snapshot_index,
            read_only: node
                .service
                .write_conditions()
                .reason()
                .map(|reason| reason.as_str().to_owned()),
            trouble: status.unavailable_reason.as_deref().map(str::to_owned),
            certificate_expires_at_ms: (node.certificates)()
                .iter()
                .map(|one| one.expires_at_ms)
                .min(),
        },
    }
}

/// One member, as the node with this `status` knows it.
pub(crate) fn member(member: &MemberStatus, status: &Status) -> Member {
    let record = member.record.clone();
    Member {
        id: member.id,
        name: record.name,
        role: role(member, status).to_string(),
        voter: member.voter,
        peer_address: record.peer_address,
        client_urls: record.client_urls,
        zone: record.zone,
        site: record.site,
        version: record.version,
        healthy: member.healthy,
    }
}

/// The role of a member; of other members, a node only knows who leads and who votes.
fn role(member: &MemberStatus, status: &Status) -> MemberRole {
    if status.leader == Some(member.id) {
        return MemberRole::Leader;
    }
    match status.role {
        Role::Candidate if member.id == status.node_id => MemberRole::Candidate,
        _ if member.voter => MemberRole::Follower,
        _ if member.record.is_unclaimed() => MemberRole::Reserved,
        _ => MemberRole::Learner,
    }
}
