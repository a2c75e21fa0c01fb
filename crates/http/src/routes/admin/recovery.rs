//! The parameters of the routes about snapshots, the archive and the sites.

use axum::{Extension, body::Body};
use futures_util::StreamExt as _;
use http::{
    HeaderName, Method,
    header::{CONTENT_DISPOSITION, CONTENT_TYPE},
};
use mainstay_admin::operations::{
    backup, pair,
    sites::{self, RoleChange},
    snapshot_download,
};
use mainstay_api::{LostWritePage, PairPlan, SitePlan, SiteRequest};
use serde::Deserialize;

use crate::{
    request::{
        Admin, Json, JsonResult, Query,
        query::{self, ForceQuery, ReadQuery},
    },
    response::{Repeated, ResponseRevision, problem::ErrorResponse},
};

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct LostWritesQuery {
    /// The cursor of the previous page.
    cursor: Option<String>,
}

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct RoleChangeQuery {
    /// Fails over whatever the witness says; only for a failover. It may also be given in the body.
    force: bool,
    /// The name or the cluster id of the site that is to be the primary. If it is the primary already,
    /// the request succeeds and changes nothing. Only for a switchover or a failback.
    #[serde(default, deserialize_with = "even_if_empty", skip_serializing_if = "Option::is_none")]
    to: Option<String>,
}

/// Reads a parameter so that an empty value does not count as absent.
fn even_if_empty<'de, D: serde::Deserializer<'de>>(value: D) -> Result<Option<String>, D::Error> {
    String::deserialize(value).map(Some)
}

pub(super) async fn download_snapshot(
    Admin(call): Admin,
    Query(query): Query<ReadQuery>,
    method: Method,
) -> Result<(ResponseRevision, [(HeaderName, &'static str); 2], Body), ErrorResponse> {
    let read =
        call.node.service.whole_state(&call.context, query::consistency(query.consistency)).await?;
    let headers = [
        (CONTENT_TYPE, "application/octet-stream"),
        (CONTENT_DISPOSITION, "attachment; filename=\"mainstay.snapshot\""),
    ];
    let body = match method {
        Method::HEAD => Body::empty(),
        _ => Body::from_stream(snapshot_download::begin(&call, &read.value).await?.map(Ok::<_, !>)),
    };
    Ok((ResponseRevision::of_read(&read), headers, body))
}

pub(super) async fn lost_writes(
    Admin(call): Admin,
    Query(query): Query<LostWritesQuery>,
) -> JsonResult<LostWritePage> {
    Ok(Json(backup::lost_writes(call, query.cursor.as_deref()).await?))
}

pub(super) async fn change_roles(
    Admin(call): Admin,
    Extension(change): Extension<RoleChange>,
    Query(query): Query<RoleChangeQuery>,
    _: Json<SiteRequest>,
) -> Result<(Repeated, Json<SitePlan>), ErrorResponse> {
    let (is_repeated, plan) = sites::change_roles(call, change, query.to, query.force).await?;
    Ok((Repeated(is_repeated), Json(plan)))
}

pub(super) async fn cancel(
    Admin(call): Admin,
    Query(query): Query<ForceQuery>,
    _: Json<SiteRequest>,
) -> JsonResult<PairPlan> {
    Ok(Json(sites::cancel(call, query.force).await?))
}

pub(super) async fn leave(
    Admin(call): Admin,
    Query(query): Query<ForceQuery>,
    _: Json<SiteRequest>,
) -> JsonResult<PairPlan> {
    Ok(Json(pair::leave(call, query.force).await?))
}
