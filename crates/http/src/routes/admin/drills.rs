//! `/v1/backup/drills`: the restore drills of this node.

use axum::extract::State;
use http::StatusCode;
use mainstay_api::{DrillStarted, Drills};
use mainstay_service::Access;
use serde::Deserialize;

use crate::{
    extract::{Context, Json, JsonResult, NoBody, NoQuery, Query, query::BoundedNumber},
    problem::Problem,
    state::SharedState,
};

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct DrillsQuery {
    /// How many of the newest drills to list.
    limit: BoundedNumber<1, 1_000, 20>,
}

/// `GET /v1/backup/drills`.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(DrillsQuery { limit }): Query<DrillsQuery>,
) -> JsonResult<Drills> {
    state.service.authorize(&context, "backup", Access::Administer).await?;
    let drills = state.reliability.drills.newest(limit.0 as usize);
    Ok(Json(Drills { drills }))
}

/// `POST /v1/backup/drills`.
pub(super) async fn start(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    _: NoBody,
) -> JsonResult<DrillStarted> {
    let entry =
        state.service.administer(&context, "backup", "start a restore drill".to_owned()).await?;
    let requested = state.reliability.drills.request(context.dry_run);
    match requested {
        Some(_started) => entry.done(),
        None => entry.refused(&"this node has no archive"),
    }
    match requested {
        Some(started) => Ok(Json(DrillStarted { started })),
        None => Err(Problem::new(
            StatusCode::CONFLICT,
            "no_archive",
            "There is no archive",
            "this node archives nothing, so there is nothing to restore; start it with --archive",
        )),
    }
}
