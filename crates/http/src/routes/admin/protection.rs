//! `/v1/protection`: the limits of this node.
//!
//! They are not replicated, so they can be changed while the cluster is too overloaded to commit.

use std::sync::PoisonError;

use axum::extract::State;
use mainstay_api::{LimitReport, Protection, ProtectionChange};
use mainstay_service::{Access, Door, ProtectionError};
use tracing::info;

use crate::{
    extract::{Context, Json, JsonResult, NoQuery},
    problem::Problem,
    state::{AppState, SharedState},
};

/// `GET /v1/protection`. It needs role `root`, because the settings name users and prefixes.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> JsonResult<Protection> {
    state.door.require(&context, "protection", Access::Administer).await?;
    Ok(Json(report(&state.door)))
}

/// `PUT /v1/protection`.
pub(super) async fn put(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Json(change): Json<ProtectionChange>,
) -> JsonResult<Protection> {
    let subject: Vec<_> = change.settings.iter().map(|(key, to)| format!("{key}={to}")).collect();
    let entry = state.door.administer(&context, "change_protection", subject.join(" ")).await?;
    if let Err(error) = apply(&state, &change) {
        entry.refused(&error);
        return Err(Problem::bad_request("bad_setting", error.to_string()));
    }
    entry.done();
    info!(settings = ?change.settings, "the limits of this node are changed until its restart");
    Ok(Json(report(&state.door)))
}

fn apply(state: &AppState, change: &ProtectionChange) -> Result<(), ProtectionError> {
    let _alone = state.port.changing_protection.lock().unwrap_or_else(PoisonError::into_inner);
    let mut protection = state.door.protection();
    for (key, value) in &change.settings {
        protection.set(key, value)?;
    }
    state.door.protect(protection)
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
