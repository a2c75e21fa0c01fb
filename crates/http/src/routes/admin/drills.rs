//! `/v1/backup/drills`: the restore drills of this node.

use std::sync::Arc;

use http::StatusCode;
use mainstay_api::{DrillStarted, Drills};
use mainstay_service::Access;

use crate::{
    answer, context,
    front::SMALL_BODY_BYTES_MAX,
    json,
    problem::Problem,
    query::Query,
    router::{Answered, Asked},
    running_node::RunningNode,
};

const LIMIT_DEFAULT: u64 = 20;
const LIMIT_MAX: u64 = 1_000;

/// `GET /v1/backup/drills`.
pub(crate) async fn get(node: Arc<RunningNode>, mut request: Asked) -> Answered {
    node.door.require(&context::take(&mut request), "backup", Access::Administer).await?;
    let query = Query::parse(request.uri().query(), &["limit"])?;
    let limit = query.number("limit")?.unwrap_or(LIMIT_DEFAULT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(Problem::bad_parameter("limit", "is 1 to 1000"));
    }
    let drills = node.reliability.drills.newest(usize::try_from(limit).unwrap_or(usize::MAX));
    Ok(answer::json(node.front.stamp.now(), &Drills { drills }))
}

/// `POST /v1/backup/drills`.
pub(crate) async fn start(node: Arc<RunningNode>, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    node.door.require(&context, "backup", Access::Administer).await?;
    let (head, body) = request.into_parts();
    Query::parse(head.uri.query(), &[])?;
    let body = node.front.read_body(body, SMALL_BODY_BYTES_MAX).await?;
    json::parse_nothing(&body)?;
    let entry =
        node.door.administer(&context, "backup", "start a restore drill".to_owned()).await?;
    let requested = node.reliability.drills.request();
    match requested {
        Some(_started) => entry.done(),
        None => entry.refused(&"this node has no archive"),
    }
    match requested {
        Some(started) => Ok(answer::json(node.front.stamp.now(), &DrillStarted { started })),
        None => Err(Problem::new(
            StatusCode::CONFLICT,
            "no_archive",
            "There is no archive",
            "this node archives nothing, so there is nothing to restore; start it with --archive",
        )),
    }
}
