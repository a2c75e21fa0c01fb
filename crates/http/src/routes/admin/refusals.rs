//! `GET /v1/refusals`: the requests that this node has refused.
//!
//! The response names other users and what they tried, so it needs the role `root`.

use axum::extract::State;
use mainstay_api::{Refusals, RefusedRequest};
use mainstay_service::RefusalQuery;
use serde::Deserialize;

use crate::{
    extract::{Context, Json, JsonResult, Query, query::BoundedNumber},
    state::SharedState,
};

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct RefusalsQuery {
    /// The earliest time, in milliseconds since 1970.
    since_ms: Option<u64>,
    /// The latest time, in milliseconds since 1970.
    until_ms: Option<u64>,
    /// Only the requests of this user.
    user: Option<String>,
    /// How many of the newest that match to list.
    limit: BoundedNumber<0, 10_000, 20>,
}

/// `GET /v1/refusals`.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(query): Query<RefusalsQuery>,
) -> JsonResult<Refusals> {
    let query = RefusalQuery {
        wall_ms: query.since_ms.unwrap_or(0)..=query.until_ms.unwrap_or(u64::MAX),
        principal: query.user,
        limit: query.limit.0 as usize,
    };
    let refusals = state.service.refusals(&context, query).await?.into_iter().map(|stored| {
        let trace_id = u128::from_be_bytes(stored.trace_id);
        RefusedRequest {
            at_ms: stored.wall_ms,
            user: stored.principal,
            operation: stored.operation,
            why: stored.why,
            trace_id: (trace_id != 0).then(|| format!("{trace_id:032x}")),
            skipped: stored.skipped,
        }
    });
    Ok(Json(Refusals { refusals: refusals.collect() }))
}
