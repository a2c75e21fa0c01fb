//! `GET /v1/warnings`: slow voters, and the resources of this node that run out.

use axum::extract::State;
use mainstay_api::Warnings;
use mainstay_service::Access;

use crate::{
    extract::{Context, Json, JsonResult, NoQuery},
    state::SharedState,
};

/// `GET /v1/warnings`.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> JsonResult<Warnings> {
    let authorized = state.service.authorize(&context, "warnings", Access::Status).await?;
    Ok(Json(state.reliability.warnings(authorized.replica(), authorized.cluster())))
}
