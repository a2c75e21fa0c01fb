//! `/v1/protection`: the limits of this node.
//!
//! They are not replicated, so they can be changed while the cluster is too overloaded to commit.

use std::{collections::BTreeMap, sync::PoisonError};

use axum::extract::State;
use mainstay_api::{LimitReport, Protection};
use mainstay_service::{Access, ProtectionError, Service};
use serde::Deserialize;
use serde_json::Value;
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
    state.service.authorize(&context, "protection", Access::Administer).await?;
    Ok(Json(report(&state.service, state.service.protection().entries())))
}

/// A change of the limits of a node, which lasts until its restart.
#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ProtectionChange"))]
#[serde(default, deny_unknown_fields)]
pub(super) struct ProtectionBody {
    /// The settings to change; the value `default` resets one.
    #[cfg_attr(test, schemars(extend("additionalProperties" = {"type": ["string", "integer"]})))]
    settings: BTreeMap<String, Value>,
    /// Ignored, so that a response can be sent back.
    #[serde(rename = "limits")]
    _limits: Value,
}

/// `PUT /v1/protection`.
pub(super) async fn put(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Json(body): Json<ProtectionBody>,
) -> JsonResult<Protection> {
    let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let change: Vec<_> = body.settings.into_iter().map(|(key, to)| (key, text(to))).collect();
    let subject: Vec<_> = change.iter().map(|(key, to)| format!("{key}={to}")).collect();
    let entry = state.service.administer(&context, "change_protection", subject.join(" ")).await?;
    match apply(&state, &change, context.dry_run) {
        Ok(settings) => {
            entry.done();
            Ok(Json(report(&state.service, settings)))
        }
        Err(error) => {
            entry.refused(&error);
            Err(Problem::bad_request("bad_setting", error.to_string()))
        }
    }
}

/// Returns all settings after the change.
fn apply(
    state: &AppState,
    change: &[(String, String)],
    dry_run: bool,
) -> Result<BTreeMap<String, String>, ProtectionError> {
    let _alone = state.port.changing_protection.lock().unwrap_or_else(PoisonError::into_inner);
    let mut protection = state.service.protection();
    for (key, value) in change {
        protection.set(key, value)?;
    }
    protection.check()?;
    let settings = protection.entries();
    if !dry_run {
        state.service.set_protection(protection)?;
        let changed: Vec<_> = change.iter().map(|(key, value)| format!("{key}={value}")).collect();
        info!(
            settings = changed.join(","),
            "the limits of this node are changed until its restart"
        );
    }
    Ok(settings)
}

fn report(service: &Service, settings: BTreeMap<String, String>) -> Protection {
    let limits = service.load().limits.into_iter().map(|counts| LimitReport {
        name: counts.limit.to_owned(),
        refused: counts.refused,
        delayed: counts.delayed,
        observed: counts.observed,
    });
    Protection { settings, limits: limits.collect() }
}
