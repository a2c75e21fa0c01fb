//! `GET /v1/usage`: who uses what.

use mainstay_admin::usage;
use mainstay_api::Usage;
use mainstay_kv::KeyRange;
use mainstay_service::Consistency;
use serde::Deserialize;

use crate::request::{
    Admin, Json, JsonResult, Query,
    query::{Base64Bytes, BoundedNumber, RawBytes},
};

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct UsageQuery {
    /// The prefix whose next level is listed, percent-decoded; without one, the top level.
    prefix: RawBytes,
    /// The prefix in base64.
    prefix_base64: Base64Bytes,
    /// How many of the largest prefixes and of the busiest clients to list.
    limit: BoundedNumber<1, 1_000, 20>,
}

pub(super) async fn get(Admin(call): Admin, Query(query): Query<UsageQuery>) -> JsonResult<Usage> {
    if let Some(plus) = query.prefix.plus("prefix", KeyRange::prefix) {
        plus.check(&call.node.service, &call.context, Consistency::Stale, 0).await?;
    }
    let prefix = query.prefix.or(query.prefix_base64, "prefix")?.unwrap_or_default();
    Ok(Json(usage::of_cluster(&call, &prefix, query.limit.0 as usize).await?))
}
