//! What this node knows of the deployment without asking another one.

use mainstay_api::{Cluster, Member, NodeState};
use mainstay_consensus::MemberStatus;
use mainstay_diagnosis::NodeView;
use mainstay_disaster_recovery::Sites;

use crate::{
    health::{archive_status, integrity_status, site_status},
    reliability_state::MonitoredNode,
};

pub(super) fn of(node: MonitoredNode<'_>) -> NodeView {
    let status = node.consensus.status();
    let read_only = node.service.write_mode().reason();
    let cluster = Cluster {
        cluster_id: status.cluster_id,
        epoch: status.epoch,
        term: status.term,
        leader: status.leader.filter(|_leader| status.has_quorum),
        // No rule depends on it.
        revision: 0,
        failures_tolerated: status.failures_tolerated,
        settings: (),
        members: status.members.values().map(member).collect(),
        node: NodeState {
            id: status.node_id,
            committed_index: status.committed_index,
            applied_index: status.applied_index,
            read_only: read_only.map(|reason| reason.as_str().to_owned()),
            trouble: status.unavailable_reason.as_deref().map(str::to_owned),
            ..NodeState::default()
        },
    };
    let mut view = NodeView::new(String::new(), cluster);
    view.backup = Some(archive_status::report(node.sites.map(Sites::archiver), node.consensus));
    view.warnings = Some(node.reliability.warnings(node.consensus));
    view.integrity = Some(integrity_status::of(node.consensus));
    view.site = node.sites.map(site_status::of);
    view
}

fn member(member: &MemberStatus) -> Member {
    let record = member.record.clone();
    let role = match (record.is_unclaimed(), member.voter) {
        (true, _) => "reserved",
        (false, true) => "follower",
        (false, false) => "learner",
    };
    Member {
        id: member.id,
        name: record.name,
        role: role.to_owned(),
        voter: member.voter,
        peer_address: record.peer_address,
        client_urls: record.client_urls,
        zone: record.zone,
        site: record.site,
        version: record.version,
        healthy: member.healthy,
    }
}
