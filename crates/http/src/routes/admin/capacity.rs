//! `GET /v1/capacity`: what this node uses of its resources, for `mainstay doctor --capacity`.

use axum::extract::State;
use mainstay_api::Capacity;
use mainstay_kv::Store;
use mainstay_monitoring::{milliseconds, process};
use mainstay_service::Access;

use crate::{
    extract::{Context, Json, JsonResult, NoQuery},
    state::SharedState,
};

/// `GET /v1/capacity`.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> JsonResult<Capacity> {
    let authorized = state.service.authorize(&context, "capacity", Access::Status).await?;
    let disk_free_bytes = authorized.log().free_bytes().await;
    let (space, connections) = (authorized.store(Store::space), state.metrics.connections());
    let capacity = Capacity {
        uptime_ms: milliseconds(state.metrics.uptime()),
        busy_ms: milliseconds(process::busy_time()),
        applied_index: authorized.cluster().status().applied_index,
        memory_bytes: process::resident_bytes(),
        memory_bytes_max: state.service.load().memory_bytes_max,
        store_bytes: space.bytes,
        quota_bytes: space.quota_bytes,
        log_bytes: authorized.log().storage().map_or(0, |storage| storage.log_bytes()),
        disk_free_bytes,
        connections: connections.open as u64,
        connections_max: connections.max as u64,
    };
    Ok(Json(capacity))
}
