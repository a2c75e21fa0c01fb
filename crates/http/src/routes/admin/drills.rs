//! `/v1/backup/drills`: the restore drills of this node; `/v1/cluster/drills`: those of all members.

use axum::extract::State;
use http::{Method, StatusCode};
use mainstay_api::{DrillStarted, Drills, ErrorCode, MemberResults};
use mainstay_service::Access;
use serde::Deserialize;

use crate::{
    extract::{Context, Json, JsonResult, NoQuery, Query, query::BoundedNumber},
    members::{self, MemberCall},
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

/// `GET /v1/cluster/drills`.
pub(super) async fn get_all(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(DrillsQuery { limit }): Query<DrillsQuery>,
) -> JsonResult<MemberResults<Drills>> {
    let authorized = state.service.authorize(&context, "backup", Access::Administer).await?;
    let all = members::all(&state, &authorized, members::patience(&context))?;
    let path = format!("/v1/backup/drills?limit={}", limit.0);
    Ok(Json(members::ask_all(&all, MemberCall::new(&Method::GET, &path)).await))
}

/// `POST /v1/backup/drills`.
pub(super) async fn start(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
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
            ErrorCode::NoArchive,
            "There is no archive",
            "this node archives nothing, so there is nothing to restore; start it with --archive",
        )),
    }
}
