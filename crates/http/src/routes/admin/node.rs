//! `GET /v1/node` and `/v1/node/report`: the measurements of this node, and all that it says about
//! itself. It asks no other node.

use std::time::Duration;

use axum::extract::State;
use mainstay_api::{AllSettings, NodeReport, Report};
use mainstay_monitoring::report::{self, measurements};
use mainstay_service::Access;

use crate::{
    extract::{Context, Json, JsonResult, NoQuery},
    state::SharedState,
};

/// How long a report waits for the disk and for an audit of the archive. A node whose disk or archive
/// hangs must still be able to say so.
const WAIT_MAX: Duration = Duration::from_millis(300);

/// `GET /v1/node`.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> JsonResult<NodeReport> {
    let authorized = state.service.authorize(&context, "node", Access::Status).await?;
    let free_bytes = authorized.log().free_bytes().await;
    Ok(Json(measurements::of(
        state.observed_by(&authorized),
        state.metrics.certificates(),
        free_bytes,
    )))
}

/// `GET /v1/node/report`.
pub(super) async fn report(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> JsonResult<Report<AllSettings>> {
    let authorized = state.service.authorize(&context, "report", Access::Status).await?;
    let audit = async {
        if let Some(archiver) = state.archiver() {
            archiver.take_inventory().await;
        }
    };
    let (free_bytes, _audited) = tokio::join!(
        mainstay_world::timeout(WAIT_MAX, authorized.log().free_bytes()),
        mainstay_world::timeout(WAIT_MAX, audit),
    );
    let (certificates, free_bytes) = (state.metrics.certificates(), free_bytes.ok().flatten());
    let mut report = report::of(state.observed_by(&authorized), certificates, free_bytes);
    state.add_archive_access(&mut report.backup);
    Ok(Json(report))
}
