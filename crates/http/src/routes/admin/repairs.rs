//! `GET /v1/repairs`: what this node does about damage to its own data, and what it has done.

use axum::extract::State;
use mainstay_api::Repairs;
use mainstay_monitoring::repairs_report;
use mainstay_service::Access;

use crate::{
    extract::{Context, Json, JsonResult, Query, query::NewestEntriesQuery},
    state::SharedState,
};

/// `GET /v1/repairs`.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(NewestEntriesQuery { limit }): Query<NewestEntriesQuery>,
) -> JsonResult<Repairs> {
    state.service.authorize(&context, "repairs", Access::Status).await?;
    Ok(Json(repairs_report(&state.repairs, limit.0 as usize)))
}
