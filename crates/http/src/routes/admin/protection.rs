//! `/v1/protection` and `/v1/cluster/protection`: the limits of this node, and of all members.
//!
//! They are not replicated, so they can be changed while the cluster is too overloaded to commit.

use std::collections::BTreeMap;

use axum::extract::State;
use http::Method;
use mainstay_api::{
    ErrorCode, LimitReport, MemberResults, Protection, ProtectionChange, TookEffect,
};
use mainstay_service::{Access, ProtectionError, Service};
use serde::Deserialize;
use serde_json::Value;
use tracing::info;

use crate::{
    extract::{Context, Json, JsonResult, NoQuery},
    json_writer,
    members::{self, MemberCall},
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
    let change = body.into_change();
    let subject: Vec<_> = change.iter().map(|(key, to)| format!("{key}={to}")).collect();
    let entry = state.service.administer(&context, "change_protection", subject.join(" ")).await?;
    match apply(&state, &change, context.dry_run) {
        Ok(settings) => {
            entry.done();
            Ok(Json(report(&state.service, settings)))
        }
        Err(error) => {
            entry.refused(&error);
            Err(Problem::bad_request(ErrorCode::BadSetting, error.to_string()))
        }
    }
}

/// `GET /v1/cluster/protection`.
pub(super) async fn get_all(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> JsonResult<MemberResults<Protection>> {
    let authorized = state.service.authorize(&context, "protection", Access::Administer).await?;
    let all = members::all(&state, &authorized, members::patience(&context))?;
    Ok(Json(members::ask_all(&all, MemberCall::new(&Method::GET, "/v1/protection")).await))
}

/// `PUT /v1/cluster/protection`. Each member records the change in its own audit log.
pub(super) async fn put_all(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Json(body): Json<ProtectionBody>,
) -> JsonResult<MemberResults<Protection>> {
    let authorized =
        state.service.authorize(&context, "change_protection", Access::Administer).await?;
    let change = body.into_change();
    apply(&state, &change, true)
        .map_err(|why| Problem::bad_request(ErrorCode::BadSetting, why.to_string()))?;
    let body = json_writer::compact(&ProtectionChange { settings: change.into_iter().collect() });
    let path = format!("/v1/protection?dry_run={}", context.dry_run);
    let call = MemberCall { body: &body, ..MemberCall::new(&Method::PUT, &path) };
    let all = members::all(&state, &authorized, members::patience(&context))?;
    let results = members::ask_all(&all, call).await;
    if results.errors.is_empty() {
        return Ok(Json(results));
    }
    let failed = results.errors.keys().cloned().collect::<Vec<_>>().join(", ");
    let detail =
        format!("only the members in nodes have confirmed the change; retry it for {failed}");
    let took_effect = match (context.dry_run, results.nodes.is_empty()) {
        (true, _) => TookEffect::No,
        (false, true) => TookEffect::Unknown,
        (false, false) => TookEffect::Yes,
    };
    let problem = Problem::unavailable(ErrorCode::MemberUnreachable, "").with_members(&results);
    Err(problem.of_all_steps(took_effect, detail))
}

impl ProtectionBody {
    /// The settings with their values as text.
    fn into_change(self) -> Vec<(String, String)> {
        let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        self.settings.into_iter().map(|(key, to)| (key, text(to))).collect()
    }
}

/// Returns all settings after the change.
fn apply(
    state: &AppState,
    change: &[(String, String)],
    dry_run: bool,
) -> Result<BTreeMap<String, String>, ProtectionError> {
    let _alone = state.port.changing_protection.lock();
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
