//! `/v1/backup...`: the archive of the cluster as this node sees it.

use std::{sync::Arc, time::Duration};

use http::StatusCode;
use mainstay_api::{Backup, BackupPoint};
use mainstay_disaster_recovery::{ArchiveStatus, Archiver, Point};
use mainstay_http::{Answered, Asked, Problem, Query, SMALL_BODY_BYTES_MAX, answer, context, json};
use mainstay_service::Access;
use mainstay_world::with_causes;

use crate::running_node::RunningNode;

/// A write that waits longer than this for the archive makes the node's health degraded.
const LAG_MAX: Duration = Duration::from_secs(60);

/// `GET /v1/backup`.
pub(crate) async fn get(node: Arc<RunningNode>, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    node.door.require(&context, "backup_status", Access::Status).await?;
    Query::parse(request.uri().query(), &[])?;
    Ok(answer::json(node.front.stamp.now(), &report(&node)))
}

/// `POST /v1/backup/base`.
pub(crate) async fn archive_base(node: Arc<RunningNode>, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    let (head, body) = request.into_parts();
    Query::parse(head.uri.query(), &[])?;
    let body = node.front.read_body(body, SMALL_BODY_BYTES_MAX).await?;
    json::parse_nothing(&body)?;
    node.door.may_back_up(&context).await?;
    let archiver = node.archiver().ok_or_else(no_archive)?;
    let base = archiver.write_base().await.map_err(|error| {
        let detail = format!("no base was archived: {}", with_causes(&error));
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "archive", "The archive failed", detail)
    })?;
    Ok(answer::json(node.front.stamp.now(), &point(base.at)))
}

pub(super) fn no_archive() -> Problem {
    let detail = "this node has no archive; start it with --archive URL";
    Problem::new(StatusCode::CONFLICT, "no_archive", "There is no archive", detail)
}

/// What is wrong with the archive, as a sentence for health checks.
pub(crate) fn trouble(archiver: &Archiver) -> Option<String> {
    let status = archiver.status();
    let lag = status.lag();
    let why = status.trouble.unwrap_or_else(|| "it is slow".to_owned());
    (lag > LAG_MAX).then(|| {
        format!("writes have not been archived for {} s: {why}; see mainstay backup", lag.as_secs())
    })
}

/// The archive as this node sees it.
pub(crate) fn report(node: &RunningNode) -> Backup {
    let status = node.archiver().map(|archiver| archiver.status()).unwrap_or_default();
    let ArchiveStatus { newest, oldest, newest_base, .. } = status;
    let consensus = node.door.consensus();
    let home = consensus.site().chain.home;
    let archiver = node.archiver();
    Backup {
        archive: archiver.map(|archiver| archiver.place().to_owned()),
        cluster_id: if home == 0 { consensus.status().cluster_id } else { home },
        archives: status.archives,
        oldest: oldest.map(point),
        newest: newest.map(point),
        newest_base: newest_base.map(point),
        lag_ms: status.lag().as_secs_f64() * 1000.0,
        log_bytes: archiver.map_or(0, Archiver::unarchived_bytes),
        log_bytes_max: archiver.map_or(0, |archiver| archiver.log_bytes_max()),
        failures: status.failures,
        gaps: status.gaps,
        trouble: status.trouble,
        successor: status.end.map(|end| end.successor),
    }
}

fn point(point: Point) -> BackupPoint {
    BackupPoint {
        time_ms: point.wall_ms,
        revision: point.state.map(|state| state.revision),
        sequence: point.sequence,
        log_index: point.position.index,
    }
}
