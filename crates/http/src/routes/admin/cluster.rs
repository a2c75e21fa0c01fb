//! `/v1/cluster...`: the cluster as known to this node, and its snapshots.

use axum::extract::State;
use mainstay_api::{AllSettings, Cluster, Member, NodeState, SnapshotTaken};
use mainstay_consensus::{MemberStatus, Role, Status};
use mainstay_service::{Access, Authorized};

use crate::{
    extract::{Context, Json, JsonResult, NoBody, NoQuery},
    state::{AppState, SharedState},
};

/// `GET /v1/cluster`.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> JsonResult<Cluster<AllSettings>> {
    let authorized = state.service.authorize(&context, "cluster", Access::Status).await?;
    Ok(Json(cluster(&state, &authorized)))
}

fn cluster(state: &AppState, authorized: &Authorized<'_>) -> Cluster<AllSettings> {
    let status = authorized.consensus().status();
    let (settings, revision) =
        authorized.store(|store| (store.settings().clone(), store.revision()));
    let certificates = state.metrics.certificates();
    Cluster {
        cluster_id: status.cluster_id,
        epoch: authorized.consensus().site_epoch(),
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
            read_only: state.service.write_mode().reason().map(|reason| reason.as_str().to_owned()),
            trouble: status.unavailable_reason.as_deref().map(str::to_owned),
            certificate_expires_at_ms: certificates.iter().map(|one| one.expires_at_ms).min(),
        },
    }
}

pub(super) fn member(member: &MemberStatus, status: &Status) -> Member {
    let record = member.record.clone();
    Member {
        id: member.id,
        name: record.name,
        role: role(member, status).to_owned(),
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
fn role(member: &MemberStatus, status: &Status) -> &'static str {
    if status.leader == Some(member.id) {
        return "leader";
    }
    match status.role {
        Role::Candidate if member.id == status.node_id => "candidate",
        _ if member.voter => "follower",
        _ if member.record.is_unclaimed() => "reserved",
        _ => "learner",
    }
}

/// `POST /v1/cluster/snapshot`.
pub(super) async fn take_snapshot(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    _: NoBody,
) -> JsonResult<SnapshotTaken> {
    let index = state.service.snapshot(&context).await?;
    Ok(Json(SnapshotTaken { index }))
}
