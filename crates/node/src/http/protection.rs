//! `/v1/protection`: the limits of this node.
//!
//! They are not replicated, so they can be changed while the cluster is too overloaded to commit.

use std::sync::PoisonError;

use mainstay_api::{LimitReport, Protection, ProtectionChange};
use mainstay_service::{Access, Door, ProtectionError};
use tracing::info;

use crate::http::{
    answer, context,
    front::{Answered, Asked, Front, SMALL_BODY_BYTES_MAX, SharedFront},
    json,
    problem::Problem,
    query::Query,
};

/// `GET /v1/protection`. It needs role `root`, because the settings name users and prefixes.
pub(crate) async fn get(front: SharedFront, mut request: Asked) -> Answered {
    front.door.require(&context::take(&mut request), "protection", Access::Administer).await?;
    Query::parse(request.uri().query(), &[])?;
    Ok(answer::json(front.stamp.now(), &report(&front.door)))
}

/// `PUT /v1/protection`.
pub(crate) async fn put(front: SharedFront, mut request: Asked) -> Answered {
    front.door.administer(&context::take(&mut request), "change_protection").await?;
    let (head, body) = request.into_parts();
    Query::parse(head.uri.query(), &[])?;
    let change = json::parse(&front.read_body(body, SMALL_BODY_BYTES_MAX).await?)?;
    apply(&front, &change)
        .map_err(|error| Problem::bad_request("bad_setting", error.to_string()))?;
    info!(settings = ?change.settings, "the limits of this node are changed until its restart");
    Ok(answer::json(front.stamp.now(), &report(&front.door)))
}

fn apply(front: &Front, change: &ProtectionChange) -> Result<(), ProtectionError> {
    let _alone = front.changing_protection.lock().unwrap_or_else(PoisonError::into_inner);
    let mut protection = front.door.protection();
    for (key, value) in &change.settings {
        protection.set(key, value)?;
    }
    front.door.protect(protection)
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
