//! The parameters of the routes about the leader and the members.

use mainstay_admin::{operations::members, report::parts};
use mainstay_api::{Member, MemberChange, NewMember};
use serde::Deserialize;

use crate::{
    request::{
        Admin, Json, JsonResult, NoQuery, Path, Query, StoreResult,
        query::{self, ReadQuery},
    },
    response::ResponseRevision,
};

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct MemberChangeQuery {
    /// Makes the change even if fewer failures are tolerated afterwards. It may also be given in the
    /// body.
    force: bool,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct MemberPath {
    /// The name or id of a member.
    id: String,
}

pub(super) async fn leader(
    Admin(call): Admin,
    Query(query): Query<ReadQuery>,
) -> StoreResult<Member> {
    let read = parts::leader(call, query::consistency(query.consistency)).await?;
    Ok((ResponseRevision::of_read(&read), Json(read.value)))
}

pub(super) async fn member(
    Admin(call): Admin,
    _: NoQuery,
    Path(path): Path<MemberPath>,
) -> JsonResult<Member> {
    Ok(Json(members::find(call, path.id).await?))
}

pub(super) async fn add(
    Admin(call): Admin,
    Query(query): Query<MemberChangeQuery>,
    Json(new): Json<NewMember>,
) -> JsonResult<MemberChange> {
    Ok(Json(members::add(call, new, query.force).await?))
}

pub(super) async fn promote(
    Admin(call): Admin,
    Query(query): Query<MemberChangeQuery>,
    Path(path): Path<MemberPath>,
) -> JsonResult<MemberChange> {
    Ok(Json(members::promote(call, &path.id, query.force).await?))
}

pub(super) async fn remove(
    Admin(call): Admin,
    Query(query): Query<MemberChangeQuery>,
    Path(path): Path<MemberPath>,
) -> JsonResult<MemberChange> {
    Ok(Json(members::remove(call, &path.id, query.force).await?))
}
