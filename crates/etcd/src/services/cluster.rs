//! The Cluster service: the members in etcd's form, and changes of the membership.
//!
//! Changes follow etcd's rules, not the stricter ones of the native API: a member is added before it
//! runs, promoted as soon as it has caught up, and removed whenever a quorum remains.

use std::time::Duration;

use mainstay_consensus::{MemberStatus, RequestRejection};
use mainstay_etcd_protocol::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
    MemberUpdateRequest, MemberUpdateResponse, ResponseHeader,
};
use mainstay_peer::{
    member_record::peer_address_of,
    message::{MemberChange, MemberChangeKind, MemberOperation, MemberRequest, MembershipError},
};
use mainstay_service::{Access, Authorized, RequestContext, ServiceError, pauses_before};
use mainstay_world::retry;
use tonic::Status;

use crate::{error, state::ApiState};

/// The pause before a change is tried again while another one is in progress.
const BUSY_PAUSE: Duration = Duration::from_millis(100);

pub(crate) async fn member_list(
    api: &ApiState,
    context: &RequestContext,
    request: MemberListRequest,
) -> Result<MemberListResponse, Status> {
    if request.linearizable {
        api.service.catch_up(context).await.map_err(error::from_service)?;
    }
    let authorized =
        api.service.authorize_member_list(context).await.map_err(error::from_service)?;
    let members = members(api, &authorized);
    // Clients replace their endpoints by this list.
    if members.is_empty() {
        return Err(error::from_service(RequestRejection::NoData.into()));
    }
    Ok(MemberListResponse { header: header(api), members })
}

pub(crate) async fn member_add(
    api: &ApiState,
    context: &RequestContext,
    MemberAddRequest { peer_ur_ls, is_learner }: MemberAddRequest,
) -> Result<MemberAddResponse, Status> {
    let authorized = api.authorize(context, "change_members", Access::Administer).await?;
    let peer_address = address(&peer_ur_ls)?;
    let reserve =
        MemberOperation::Reserve { peer_address, peer_urls: peer_ur_ls.clone(), is_learner };
    let id = change(api, context, reserve).await.map_err(error::from_service)?.id;
    let mut members = members_after_change(api, context, &authorized).await;
    let listed = members.iter().find(|member| member.id == id).cloned();
    let member = listed.unwrap_or_else(|| {
        let added = Member { id, peer_ur_ls, is_learner, ..Member::default() };
        members.push(added.clone());
        added
    });
    Ok(MemberAddResponse { header: header(api), member: Some(member), members })
}

pub(crate) async fn member_remove(
    api: &ApiState,
    context: &RequestContext,
    MemberRemoveRequest { id }: MemberRemoveRequest,
) -> Result<MemberRemoveResponse, Status> {
    let authorized = api.authorize(context, "change_members", Access::Status).await?;
    change(api, context, MemberOperation::Remove { id }).await.map_err(error::from_service)?;
    // The leader does not respond to a removed node, which therefore cannot catch up.
    let mut members = if id == authorized.cluster().status().node_id {
        members(api, &authorized)
    } else {
        members_after_change(api, context, &authorized).await
    };
    members.retain(|member| member.id != id);
    Ok(MemberRemoveResponse { header: header(api), members })
}

pub(crate) async fn member_update(
    api: &ApiState,
    context: &RequestContext,
    MemberUpdateRequest { id, peer_ur_ls: peer_urls }: MemberUpdateRequest,
) -> Result<MemberUpdateResponse, Status> {
    let authorized = api.authorize(context, "change_members", Access::Administer).await?;
    let peer_address = address(&peer_urls)?;
    if !authorized.cluster().status().members.contains_key(&id) {
        return Err(error::member_not_found());
    }
    let set = MemberOperation::SetPeerUrls { id, peer_address, peer_urls };
    change(api, context, set).await.map_err(error::from_service)?;
    let members = members_after_change(api, context, &authorized).await;
    Ok(MemberUpdateResponse { header: header(api), members })
}

pub(crate) async fn member_promote(
    api: &ApiState,
    context: &RequestContext,
    MemberPromoteRequest { id }: MemberPromoteRequest,
) -> Result<MemberPromoteResponse, Status> {
    let authorized = api.authorize(context, "change_members", Access::Administer).await?;
    if authorized.cluster().status().members.get(&id).is_some_and(|known| !is_learner(known)) {
        return Err(error::not_a_learner());
    }
    let promote = MemberOperation::PromoteCaughtUp { id };
    let changed = change(api, context, promote).await.map_err(error::from_service)?;
    if changed.kind == MemberChangeKind::Unchanged {
        return Err(error::not_a_learner());
    }
    let members = members_after_change(api, context, &authorized).await;
    Ok(MemberPromoteResponse { header: header(api), members })
}

/// Makes a change after the one that is in progress: etcd's clients do not repeat these calls.
async fn change(
    api: &ApiState,
    context: &RequestContext,
    operation: MemberOperation,
) -> Result<MemberChange, ServiceError> {
    // Even with force, a quorum must remain.
    let force = matches!(operation, MemberOperation::Remove { .. });
    let request = MemberRequest { operation, force, dry_run: false };
    let is_busy = |error: &_| matches!(error, ServiceError::Membership(MembershipError::Busy));
    let attempt = || api.service.change_members(context, &request);
    retry(pauses_before(context.deadline, BUSY_PAUSE), is_busy, attempt).await
}

/// The header of a response about members; etcd sets no revision there.
fn header(api: &ApiState) -> Option<ResponseHeader> {
    Some(api.header_at(0))
}

fn address(peer_urls: &[String]) -> Result<String, Status> {
    peer_address_of(peer_urls).map(str::to_owned).ok_or_else(error::member_urls_invalid)
}

/// A reservation is listed as it was added; a running member by whether it votes.
fn is_learner(member: &MemberStatus) -> bool {
    if member.record.is_unclaimed() { !member.record.is_added_as_voter() } else { !member.voter }
}

/// The members once this node, which may lag behind the leader, has the change.
async fn members_after_change(
    api: &ApiState,
    context: &RequestContext,
    authorized: &Authorized<'_>,
) -> Vec<Member> {
    let _in_time = api.service.catch_up(context).await;
    members(api, authorized)
}

fn members(api: &ApiState, authorized: &Authorized<'_>) -> Vec<Member> {
    let status = authorized.cluster().status();
    let member = |member: &MemberStatus| {
        let record = &member.record;
        let mut peer_ur_ls = record.peer_urls.clone();
        if peer_ur_ls.is_empty() {
            peer_ur_ls.push(format!("{}://{}", api.peer_scheme, record.peer_address));
        }
        Member {
            id: member.id,
            // Clients recognise a member that has not started by its empty name.
            name: if record.is_unclaimed() { String::new() } else { record.name.clone() },
            peer_ur_ls,
            client_ur_ls: record.client_urls.clone(),
            is_learner: is_learner(member),
        }
    };
    status.members.values().map(member).collect()
}
