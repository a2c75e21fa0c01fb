//! `/v1/protection`: the limits of this node.
//!
//! They are not replicated, so they can be changed while the cluster is too overloaded to commit.

use std::sync::{Arc, PoisonError};

use mainstay_api::{LimitReport, Protection, ProtectionChange};
use mainstay_service::{Access, Door, ProtectionError};
use tracing::info;

use crate::{
    answer, context,
    front::SMALL_BODY_BYTES_MAX,
    json,
    problem::Problem,
    query::Query,
    router::{Answered, Asked},
    running_node::RunningNode,
};

/// `GET /v1/protection`. It needs role `root`, because the settings name users and prefixes.
pub(crate) async fn get(node: Arc<RunningNode>, mut request: Asked) -> Answered {
    node.door.require(&context::take(&mut request), "protection", Access::Administer).await?;
    Query::parse(request.uri().query(), &[])?;
    Ok(answer::json(node.front.stamp.now(), &report(&node.door)))
}

/// `PUT /v1/protection`.
pub(crate) async fn put(node: Arc<RunningNode>, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    node.door.require(&context, "change_protection", Access::Administer).await?;
    let (head, body) = request.into_parts();
    Query::parse(head.uri.query(), &[])?;
    let change: ProtectionChange =
        json::parse(&node.front.read_body(body, SMALL_BODY_BYTES_MAX).await?)?;
    let subject: Vec<_> = change.settings.iter().map(|(key, to)| format!("{key}={to}")).collect();
    let entry = node.door.administer(&context, "change_protection", subject.join(" ")).await?;
    if let Err(error) = apply(&node, &change) {
        entry.refused(&error);
        return Err(Problem::bad_request("bad_setting", error.to_string()));
    }
    entry.done();
    info!(settings = ?change.settings, "the limits of this node are changed until its restart");
    Ok(answer::json(node.front.stamp.now(), &report(&node.door)))
}

fn apply(node: &RunningNode, change: &ProtectionChange) -> Result<(), ProtectionError> {
    let _alone = node.changing_protection.lock().unwrap_or_else(PoisonError::into_inner);
    let mut protection = node.door.protection();
    for (key, value) in &change.settings {
        protection.set(key, value)?;
    }
    node.door.protect(protection)
}

fn report(door: &Door) -> Protection {
    let limits = door.load().limits.into_iter().map(|counts| LimitReport {
        name: counts.limit.to_owned(),
        refused: counts.refused,
        delayed: counts.delayed,
        observed: counts.observed,
    });
    Protection { settings: door.protection().entries(), limits: limits.collect() }
}
