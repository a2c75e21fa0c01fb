//! The Cluster service: the members in etcd's form, and changes of the membership.
//!
//! Changes follow the rules of this cluster, which are stricter than etcd's: a node is asked for
//! its identity when it is added, it becomes a voter once it has caught up, and no change may lower
//! the number of failures that the cluster tolerates.

use mainstay_consensus::{MemberChange, MemberOperation, MemberRequest, MemberStatus};
use mainstay_etcd_protocol::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
    MemberUpdateRequest, MemberUpdateResponse, ResponseHeader,
};
use mainstay_service::{Access, Authorized, RequestContext};
use tonic::Status;

use crate::{error, state::ApiState};

/// The URL schemes of peer addresses.
const SCHEMES: [&str; 2] = ["http://", "https://"];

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
    Ok(MemberListResponse { header: header(api), members })
}

pub(crate) async fn member_add(
    api: &ApiState,
    context: &RequestContext,
    request: MemberAddRequest,
) -> Result<MemberAddResponse, Status> {
    let MemberAddRequest { peer_ur_ls, .. } = request;
    let authorized = api.authorize(context, "change_members", Access::Administer).await?;
    let peer_address = address(&peer_ur_ls)?;
    let change = change(api, context, MemberOperation::Add { peer_address, id: None }).await?;
    let members = members(api, &authorized);
    let added = |member: &&Member| member.id == change.id;
    let member = members.iter().find(added).cloned().unwrap_or_else(|| Member {
        id: change.id,
        name: change.name.clone(),
        is_learner: true,
        ..Member::default()
    });
    let (header, member) = (header(api), Some(member));
    Ok(MemberAddResponse { header, member, members })
}

pub(crate) async fn member_remove(
    api: &ApiState,
    context: &RequestContext,
    request: MemberRemoveRequest,
) -> Result<MemberRemoveResponse, Status> {
    let MemberRemoveRequest { id } = request;
    let authorized = api.authorize(context, "change_members", Access::Status).await?;
    change(api, context, MemberOperation::Remove { id }).await?;
    let members = members(api, &authorized).into_iter().filter(|member| member.id != id).collect();
    Ok(MemberRemoveResponse { header: header(api), members })
}

pub(crate) async fn member_update(
    api: &ApiState,
    context: &RequestContext,
    request: MemberUpdateRequest,
) -> Result<MemberUpdateResponse, Status> {
    let MemberUpdateRequest { id, peer_ur_ls } = request;
    let authorized = api.authorize(context, "change_members", Access::Administer).await?;
    let mut record = member(&authorized, id)?.record;
    record.peer_address = address(&peer_ur_ls)?;
    change(api, context, MemberOperation::Describe(record)).await?;
    let members = members(api, &authorized);
    Ok(MemberUpdateResponse { header: header(api), members })
}

pub(crate) async fn member_promote(
    api: &ApiState,
    context: &RequestContext,
    request: MemberPromoteRequest,
) -> Result<MemberPromoteResponse, Status> {
    let MemberPromoteRequest { id } = request;
    let authorized = api.authorize(context, "change_members", Access::Administer).await?;
    if member(&authorized, id)?.voter {
        return Err(error::not_a_learner());
    }
    change(api, context, MemberOperation::Promote { id }).await?;
    let members = members(api, &authorized);
    Ok(MemberPromoteResponse { header: header(api), members })
}

async fn change(
    api: &ApiState,
    context: &RequestContext,
    wish: MemberOperation,
) -> Result<MemberChange, Status> {
    let request = MemberRequest { operation: wish, force: false, dry_run: false };
    let changed =
        api.service.change_members(context, &request).await.map_err(error::from_service)?;
    // The response lists the members as known to this node, which may lag behind the leader.
    let _in_time = api.service.catch_up(context).await;
    Ok(changed)
}

/// The header of a response about members; etcd sets no revision there.
fn header(api: &ApiState) -> Option<ResponseHeader> {
    Some(api.header_at(0))
}

/// The address in the URL of a peer, of which there must be one.
fn address(urls: &[String]) -> Result<String, Status> {
    let [url] = urls else { return Err(error::member_urls_invalid()) };
    let address = SCHEMES.iter().find_map(|scheme| url.strip_prefix(scheme));
    let is_address = |address: &&str| {
        address.rsplit_once(':').is_some_and(|(host, port)| {
            !host.is_empty() && !host.contains('/') && port.parse::<u16>().is_ok()
        })
    };
    address.filter(is_address).map(str::to_owned).ok_or_else(error::member_urls_invalid)
}

fn member(authorized: &Authorized<'_>, id: u64) -> Result<MemberStatus, Status> {
    authorized.consensus().status().members.get(&id).cloned().ok_or_else(error::member_not_found)
}

fn members(api: &ApiState, authorized: &Authorized<'_>) -> Vec<Member> {
    let status = authorized.consensus().status();
    let member = |member: &MemberStatus| Member {
        id: member.id,
        name: member.record.name.clone(),
        peer_ur_ls: vec![format!("{}://{}", api.peer_scheme, member.record.peer_address)],
        client_ur_ls: member.record.client_urls.clone(),
        is_learner: !member.voter,
    };
    status.members.values().map(member).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_named_by_one_url_without_a_path() {
        let read = |urls: &[&str]| {
            address(&urls.iter().map(|url| (*url).to_owned()).collect::<Vec<_>>()).ok()
        };
        assert_eq!(read(&["http://127.0.0.1:2380"]).as_deref(), Some("127.0.0.1:2380"));
        assert_eq!(read(&["https://node:2380"]).as_deref(), Some("node:2380"));
        for bad in [
            &[][..],
            &["http://a:1", "http://b:2"],
            &["a:1"],
            &["http://a"],
            &["http://:1"],
            &["http://a/b:1"],
            &["http://a:99999"],
        ] {
            assert_eq!(read(bad), None, "{bad:?}");
        }
    }
}
