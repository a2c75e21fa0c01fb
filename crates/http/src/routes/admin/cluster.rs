//! `/v1/cluster...`: the cluster as known to this node, and its snapshots.

use axum::extract::State;
use mainstay_api::{AllSettings, Cluster, SnapshotTaken};
use mainstay_monitoring::report::cluster_status;
use mainstay_service::Access;

use crate::{
    extract::{Context, Json, JsonResult, NoQuery},
    state::SharedState,
};

/// `GET /v1/cluster`.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> JsonResult<Cluster<AllSettings>> {
    let authorized = state.service.authorize(&context, "cluster", Access::Status).await?;
    Ok(Json(cluster_status::of(state.observed_by(&authorized), &state.metrics.certificates())))
}

/// `POST /v1/snapshot`.
pub(super) async fn take_snapshot(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> JsonResult<SnapshotTaken> {
    let index = state.service.snapshot(&context).await?;
    Ok(Json(SnapshotTaken { index }))
}
