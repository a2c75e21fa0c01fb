//! `GET /v1/integrity` and `POST /v1/scrub`: the soundness of this node's memory and files.

use axum::extract::State;
use mainstay_api::{Integrity, Scrubbed};
use mainstay_consensus::RequestRejection;
use mainstay_monitoring::integrity_status;
use mainstay_service::{Access, ServiceError};

use crate::{
    extract::{Context, Json, JsonResult, NoQuery},
    state::SharedState,
};

/// `GET /v1/integrity`.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> JsonResult<Integrity> {
    let authorized = state.service.authorize(&context, "integrity", Access::Status).await?;
    Ok(Json(integrity_status::of(authorized.cluster(), &state.repairs)))
}

/// `POST /v1/scrub`. It takes as long as it needs, and ends when the client goes away.
pub(super) async fn scrub(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> JsonResult<Scrubbed> {
    let entry = state.service.administer(&context, "scrub", "this node".to_owned()).await?;
    let replica = state.service.authorize(&context, "scrub", Access::Administer).await?.replica();
    let results = if context.dry_run {
        Ok(Vec::new())
    } else {
        state.repairs.scrub().await.ok_or(RequestRejection::NotReady)
    };
    match &results {
        Ok(_results) => entry.done(),
        Err(rejection) => entry.refused(rejection),
    }
    Ok(Json(integrity_status::scrubbed(replica, &results.map_err(ServiceError::from)?)))
}
