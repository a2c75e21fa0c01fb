//! `/v1/backup...`: the archive of the cluster as this node sees it.

use std::sync::Arc;

use http::StatusCode;
use mainstay_monitoring::archive_status::{point, report};
use mainstay_service::Access;
use mainstay_world::with_causes;

use crate::{
    answer, context,
    front::SMALL_BODY_BYTES_MAX,
    json,
    problem::Problem,
    query::Query,
    router::{Answered, Asked},
    running_node::RunningNode,
};

/// `GET /v1/backup`.
pub(crate) async fn get(node: Arc<RunningNode>, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    node.door.require(&context, "backup_status", Access::Status).await?;
    Query::parse(request.uri().query(), &[])?;
    if let Some(archiver) = node.archiver() {
        archiver.audit().await;
    }
    let mut backup = report(node.archiver(), node.door.consensus());
    if let Some(archive) = &node.archive {
        backup.url = Some(archive.url.clone());
        backup.keys.clone_from(&archive.key_names);
    }
    Ok(answer::json(node.front.stamp.now(), &backup))
}

/// `POST /v1/backup/base`.
pub(crate) async fn archive_base(node: Arc<RunningNode>, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    let (head, body) = request.into_parts();
    Query::parse(head.uri.query(), &[])?;
    let body = node.front.read_body(body, SMALL_BODY_BYTES_MAX).await?;
    json::parse_nothing(&body)?;
    node.door.require(&context, "backup", Access::Administer).await?;
    let archiver = node.archiver().ok_or_else(no_archive)?;
    let failed = |status, why: String| {
        let detail = format!("no base was archived: {why}");
        Problem::new(status, "archive", "The archive failed", detail)
    };
    // A node that cannot read the chain may have the wrong key, or none. Its base would be
    // unreadable for the others, or in the clear. Clients do not retry a conflict.
    let status = archiver.status();
    if let Some(trouble) = status.trouble.filter(|_trouble| status.newest.is_none()) {
        return Err(failed(StatusCode::CONFLICT, trouble));
    }
    let entry = node.door.administer(&context, "backup", "archive a base".to_owned()).await?;
    match archiver.write_base().await {
        Ok(base) => {
            entry.done();
            Ok(answer::json(node.front.stamp.now(), &point(base.at)))
        }
        Err(error) => {
            entry.refused(&error);
            Err(failed(StatusCode::SERVICE_UNAVAILABLE, with_causes(&error)))
        }
    }
}

pub(super) fn no_archive() -> Problem {
    let detail = "this node has no archive; start it with --archive URL";
    Problem::new(StatusCode::CONFLICT, "no_archive", "There is no archive", detail)
}
