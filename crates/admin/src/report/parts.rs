//! The report and its parts, each for the callers that may see it.
//!
//! Every function fails if the caller is not admitted. Unless it says so, it asks no other node.

use std::time::Duration;

use http::Method;
use mainstay_api::{
    AllSettings, Autopilot, Backup, Capacity, Cluster, Drills, ErrorCode, FailureDetector,
    Integrity, Member, MemberResults, Members, NodeReport, PairStatus, Refusals, RefusedRequest,
    Reliability, Repairs, Report, SiteStatus, Warnings,
};
use mainstay_consensus::RequestRejection;
use mainstay_monitoring::MemberNames;
use mainstay_service::{Consistency, ReadResult, RefusalQuery, ServiceError};
use mainstay_world::timeout;

use super::{
    archive_status, autopilot, cluster_status, detector_status, integrity_status, measurements,
    present_state, site_status,
};
use crate::{members, node::Call, problem::Problem, usage::causes};

/// How long the whole report waits for the disk and for an inventory of the archive. A node whose disk
/// or archive hangs must still be able to say so.
const WAIT_MAX: Duration = Duration::from_millis(300);

/// The numbers of elections and of repair events in the whole report.
const ELECTIONS_MAX: usize = 100;
const REPAIR_EVENTS_MAX: usize = 50;

/// All that this node knows about itself.
pub async fn whole(call: Call) -> Result<Report<AllSettings>, Problem> {
    let authorized = call.admit_user("report").await?;
    let node = &*call.node;
    let (free_bytes, _taken, causes) = tokio::join!(
        timeout(WAIT_MAX, node.log.free_bytes()),
        timeout(WAIT_MAX, archive_status::take_inventory(node)),
        causes::facts(&call, &authorized, WAIT_MAX),
    );
    let mut report = present_state(node);
    report.facts.extend(causes);
    report.node.disk.free_bytes = free_bytes.ok().flatten();
    report.detector = detector_status::of(&node.cluster, ELECTIONS_MAX);
    report.repairs = integrity_status::repairs(node, REPAIR_EVENTS_MAX);
    Ok(report)
}

/// The measurements of its disk, store and connections.
pub async fn node(call: Call) -> Result<NodeReport, Problem> {
    let free_bytes = call.admit_user("node").await?.log().free_bytes().await;
    Ok(measurements::of(&call.node, free_bytes))
}

/// What it uses of its resources.
pub async fn capacity(call: Call) -> Result<Capacity, Problem> {
    let free_bytes = call.admit_user("capacity").await?.log().free_bytes().await;
    Ok(measurements::capacity(&call.node, free_bytes))
}

/// The cluster as it sees it.
pub async fn cluster(call: Call) -> Result<Cluster<AllSettings>, Problem> {
    call.admit_user("cluster").await?;
    Ok(cluster_status::of(&call.node))
}

/// The members as it knows them.
pub async fn members(call: Call) -> Result<Members, Problem> {
    let status = call.admit_user("members").await?.cluster().status();
    let members = status.members.values().map(|known| cluster_status::member(known, &status));
    Ok(Members { members: members.collect() })
}

/// The leader. Unless the read is stale, a quorum has just confirmed it.
pub async fn leader(call: Call, consistency: Consistency) -> Result<ReadResult<Member>, Problem> {
    call.admit_user("members").await?;
    let ReadResult { revision, freshness, .. } =
        call.node.service.read_settings(&call.context, consistency).await?;
    let status = call.node.cluster.status();
    let leader = status.leader.and_then(|id| status.members.get(&id));
    let leader = leader.ok_or(ServiceError::from(RequestRejection::NoLeader))?;
    Ok(ReadResult { value: cluster_status::member(leader, &status), revision, freshness })
}

/// The automatic changes of the membership, as the leader reports them. While the setting `autopilot`
/// is off, it lists those that it would make.
pub async fn autopilot(call: Call, limit: usize) -> Result<Autopilot, Problem> {
    let cluster = call.admit_user("autopilot").await?.cluster();
    let state = cluster.autopilot(limit, call.context.deadline).await?;
    Ok(autopilot::report(state, &MemberNames::of(&cluster.status())))
}

/// Its view of its peers, and the last `limit` elections.
pub async fn detector(call: Call, limit: usize) -> Result<FailureDetector, Problem> {
    let report = detector_status::of(call.admit_user("failure_detector").await?.cluster(), limit);
    let detail = "this node is not in a cluster yet: it watches nobody";
    report.ok_or_else(|| Problem::unavailable(ErrorCode::NotReady, detail))
}

/// The slow voters, and its resources that run out.
pub async fn warnings(call: Call) -> Result<Warnings, Problem> {
    call.admit_user("warnings").await?;
    Ok(call.node.reliability.warnings(&call.node.replica, &call.node.cluster))
}

/// Its alerts, budgets and circuit breakers.
pub async fn reliability(call: Call) -> Result<Reliability, Problem> {
    call.admit_user("reliability").await?;
    Ok(call.node.reliability.report())
}

/// What it has verified, and the damage that it knows of.
pub async fn integrity(call: Call) -> Result<Integrity, Problem> {
    call.admit_user("integrity").await?;
    Ok(integrity_status::of(&call.node))
}

/// What it does about that damage, with the last `limit` steps.
pub async fn repairs(call: Call, limit: usize) -> Result<Repairs, Problem> {
    call.admit_user("repairs").await?;
    Ok(integrity_status::repairs(&call.node, limit))
}

/// The requests that it has refused. They name other users, so this needs the role `root`.
pub async fn refusals(call: Call, query: RefusalQuery) -> Result<Refusals, Problem> {
    let stored = call.node.service.refusals(&call.context, query).await?;
    let refusals = stored.into_iter().map(|stored| {
        let trace_id = u128::from_be_bytes(stored.trace_id);
        RefusedRequest {
            at_ms: stored.wall_ms,
            user: stored.principal,
            operation: stored.operation,
            why: stored.why,
            address: stored.address,
            trace_id: (trace_id != 0).then(|| format!("{trace_id:032x}")),
            skipped: stored.skipped,
        }
    });
    Ok(Refusals { refusals: refusals.collect() })
}

/// The archive, after an inventory of it.
pub async fn backup(call: Call) -> Result<Backup, Problem> {
    call.admit_user("backup_status").await?;
    archive_status::take_inventory(&call.node).await;
    Ok(archive_status::of(&call.node))
}

/// Its last `limit` restore drills.
pub async fn drills(call: Call, limit: usize) -> Result<Drills, Problem> {
    call.admit_root("backup").await?;
    Ok(Drills { drills: call.node.reliability.drills.newest(limit) })
}

/// The same of all members.
pub async fn cluster_drills(call: Call, limit: usize) -> Result<MemberResults<Drills>, Problem> {
    let authorized = call.admit_root("backup").await?;
    let all = members::all(&call.node, &authorized, members::patience(&call.context))?;
    let path = format!("/v1/backup/drills?limit={limit}");
    Ok(members::forward_to_all(&all, Method::GET, &path, &[]).await)
}

/// Its site.
pub async fn site(call: Call) -> Result<SiteStatus, Problem> {
    call.admit_user("site_status").await?;
    Ok(site_status::of(call.node.sites.as_ref().ok_or_else(Problem::no_archive)?))
}

/// The stored rules of the archive and of the pair of sites.
pub async fn pair(call: Call) -> Result<PairStatus, Problem> {
    call.admit_user("pair_status").await?;
    Ok(archive_status::pair(&call.node))
}
