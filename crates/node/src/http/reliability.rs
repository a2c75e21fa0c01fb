//! `/reliability...`: what this node knows about its reliability, and the reset of its breakers.

use http::StatusCode;
use mainstay_service::Access;
use percent_encoding::percent_decode_str;

use crate::{
    http::{
        answer, context,
        front::{Answered, Asked, SMALL_BODY_BYTES_MAX, SharedFront},
        json,
        problem::Problem,
        query::Query,
    },
    outbound::{Dependency, Switch},
};

/// `GET /reliability`.
pub(crate) async fn get(front: SharedFront, mut request: Asked) -> Answered {
    front.door.require(&context::take(&mut request), "reliability", Access::Status).await?;
    Query::parse(request.uri().query(), &[])?;
    Ok(answer::json(front.stamp.now(), &front.reliability.report()))
}

/// `POST /reliability/circuit-breaker/{name}/reset`.
pub(crate) async fn reset(front: SharedFront, mut request: Asked) -> Answered {
    front.door.administer(&context::take(&mut request), "reset_breaker").await?;
    let (head, body) = request.into_parts();
    let hold = Query::parse(head.uri.query(), &["hold"])?.choice("hold", &["open", "closed"])?;
    json::parse_nothing(&front.read_body(body, SMALL_BODY_BYTES_MAX).await?)?;
    let name = head.uri.path().rsplit('/').nth(1).unwrap_or_default();
    let name = percent_decode_str(name).decode_utf8_lossy();
    let Some(dependency) = front.reliability.dependencies().find(|it| it.name() == name) else {
        let names: Vec<_> = front.reliability.dependencies().map(Dependency::name).collect();
        let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        let detail = format!("this node has no circuit breaker of that name; it has {names}");
        let title = "No such circuit breaker";
        return Err(Problem::new(StatusCode::NOT_FOUND, "breaker_not_found", title, detail));
    };
    dependency
        .switch(hold.map_or(Switch::Reset, |at| [Switch::ForceOpen, Switch::ForceClosed][at]));
    Ok(answer::json(front.stamp.now(), &dependency.report()))
}
