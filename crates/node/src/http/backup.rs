//! `/v1/backup...`: the archive of the cluster as this node sees it.

use std::sync::Arc;

use http::StatusCode;
use mainstay_http::{Answered, Asked, Problem, Query, SMALL_BODY_BYTES_MAX, answer, context, json};
use mainstay_service::Access;
use mainstay_world::with_causes;

use crate::{
    archive::{point, report},
    running_node::RunningNode,
};

/// `GET /v1/backup`.
pub(crate) async fn get(node: Arc<RunningNode>, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    node.door.require(&context, "backup_status", Access::Status).await?;
    Query::parse(request.uri().query(), &[])?;
    Ok(answer::json(node.front.stamp.now(), &report(node.archiver(), node.door.consensus())))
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
