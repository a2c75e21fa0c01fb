//! `/v1/backup...`: the archive of the cluster as this node sees it.

use axum::extract::State;
use http::StatusCode;
use mainstay_api::{Backup, BackupPoint, BaseList, ErrorCode, LostWritePage};
use mainstay_consensus::{Cluster, Replica};
use mainstay_disaster_recovery::Archiver;
use mainstay_monitoring::archive_status::{point, report};
use mainstay_service::Access;
use mainstay_world::with_causes;
use serde::Deserialize;

use crate::{
    archive_listing,
    extract::{Context, Json, JsonResult, NoQuery, Query},
    problem::Problem,
    state::SharedState,
};

/// `GET /v1/backup`.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> JsonResult<Backup> {
    let authorized = state.service.authorize(&context, "backup_status", Access::Status).await?;
    if let Some(archiver) = state.archiver() {
        archiver.take_inventory().await;
    }
    let mut backup = report(state.archiver(), authorized.cluster());
    state.add_archive_access(&mut backup);
    Ok(Json(backup))
}

/// `POST /v1/backup/base`.
pub(super) async fn archive_base(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> JsonResult<BackupPoint> {
    let authorized = state.service.authorize(&context, "backup", Access::Administer).await?;
    let archiver = state.archiver().ok_or_else(Problem::no_archive)?;
    let failed = |status, why: String| {
        let detail = format!("no base was archived: {why}");
        Problem::new(status, ErrorCode::Archive, "The archive failed", detail)
    };
    // A node that cannot read the chain may have the wrong key, or none. Its base would be
    // unreadable for the others, or in the clear. Clients do not retry a conflict.
    let status = archiver.status();
    if let Some(trouble) = status.error.filter(|_trouble| status.newest.is_none()) {
        return Err(failed(StatusCode::CONFLICT, trouble));
    }
    let entry = state.service.administer(&context, "backup", "archive a base".to_owned()).await?;
    let base = if context.dry_run {
        foresee_base(archiver, authorized.replica(), authorized.cluster()).await
    } else {
        archiver.write_base().await.map(|base| point(base.at)).map_err(|error| with_causes(&error))
    };
    match base {
        Ok(base) => {
            entry.done();
            Ok(Json(base))
        }
        Err(error) => {
            entry.refused(&error);
            Err(failed(StatusCode::SERVICE_UNAVAILABLE, error))
        }
    }
}

/// The point that a base would have, if this site writes the archive and has no trouble with it.
async fn foresee_base(
    archiver: &Archiver,
    replica: &Replica,
    cluster: &Cluster,
) -> Result<BackupPoint, String> {
    replica.primary_epoch().map_err(|closed| closed.to_string())?;
    archiver.take_inventory().await;
    let log_index = cluster.status().applied_index;
    let point = replica.read(|store| {
        let (revision, sequence) = (Some(store.revision()), store.sequence());
        BackupPoint { time_ms: store.wall_ms(), revision, sequence, log_index }
    });
    archiver.status().error.map_or(Ok(point), Err)
}

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct LostWritesQuery {
    /// The cursor of the previous page.
    cursor: Option<String>,
}

/// `GET /v1/backup/bases`.
pub(super) async fn bases(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> JsonResult<BaseList> {
    archive_listing::bases(&state, &context).await.map(Json)
}

/// `GET /v1/backup/lost-writes`.
pub(super) async fn lost_writes(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(LostWritesQuery { cursor }): Query<LostWritesQuery>,
) -> JsonResult<LostWritePage> {
    archive_listing::lost_writes(&state, &context, cursor.as_deref()).await.map(Json)
}
