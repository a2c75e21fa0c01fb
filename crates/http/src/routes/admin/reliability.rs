//! `/reliability...`: what this node knows about its reliability, and the reset of its breakers.

use std::sync::Arc;

use http::StatusCode;
use mainstay_monitoring::{Dependency, Switch};
use mainstay_service::Access;
use percent_encoding::percent_decode_str;

use crate::{
    answer, context,
    front::SMALL_BODY_BYTES_MAX,
    json,
    problem::Problem,
    query::Query,
    router::{Answered, Asked},
    running_node::RunningNode,
};

/// `GET /reliability`.
pub(crate) async fn get(node: Arc<RunningNode>, mut request: Asked) -> Answered {
    node.door.require(&context::take(&mut request), "reliability", Access::Status).await?;
    Query::parse(request.uri().query(), &[])?;
    Ok(answer::json(node.front.stamp.now(), &node.reliability.report()))
}

/// `POST /reliability/circuit-breaker/{name}/reset`.
pub(crate) async fn reset(node: Arc<RunningNode>, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    node.door.require(&context, "reset_breaker", Access::Administer).await?;
    let (head, body) = request.into_parts();
    let hold = Query::parse(head.uri.query(), &["hold"])?.choice("hold", &["open", "closed"])?;
    json::parse_nothing(&node.front.read_body(body, SMALL_BODY_BYTES_MAX).await?)?;
    let name = head.uri.path().rsplit('/').nth(1).unwrap_or_default();
    let name = percent_decode_str(name).decode_utf8_lossy();
    let Some(dependency) = node.reliability.dependencies().find(|it| it.name() == name) else {
        let names: Vec<_> = node.reliability.dependencies().map(Dependency::name).collect();
        let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        let detail = format!("this node has no circuit breaker of that name; it has {names}");
        let title = "No such circuit breaker";
        return Err(Problem::new(StatusCode::NOT_FOUND, "breaker_not_found", title, detail));
    };
    let subject = format!("{name}{}", hold.map_or("", |at| [", held open", ", held closed"][at]));
    let entry = node.door.administer(&context, "reset_breaker", subject).await?;
    dependency
        .switch(hold.map_or(Switch::Reset, |at| [Switch::ForceOpen, Switch::ForceClosed][at]));
    entry.done();
    Ok(answer::json(node.front.stamp.now(), &dependency.report()))
}
