//! `/reliability...`: what this node knows about its reliability, and the reset of its breakers.

use axum::extract::State;
use http::StatusCode;
use mainstay_api::{CircuitBreaker, ErrorCode, Reliability};
use mainstay_monitoring::{BreakerCommand, Dependency};
use mainstay_service::Access;
use serde::Deserialize;

use crate::{
    extract::{Context, Json, JsonResult, NoQuery, Path, Query},
    problem::Problem,
    state::SharedState,
};

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct BreakerPath {
    /// The name of a circuit breaker.
    name: String,
}

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct BreakerResetQuery {
    /// The state that the breaker keeps until the next reset or restart.
    hold: Option<ForcedBreakerState>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
enum ForcedBreakerState {
    Open,
    Closed,
}

/// `GET /reliability`.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> JsonResult<Reliability> {
    state.service.authorize(&context, "reliability", Access::Status).await?;
    Ok(Json(state.reliability.report()))
}

/// `POST /reliability/circuit-breaker/{name}/reset`.
pub(super) async fn reset(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(BreakerResetQuery { hold }): Query<BreakerResetQuery>,
    Path(BreakerPath { name }): Path<BreakerPath>,
) -> JsonResult<CircuitBreaker> {
    state.service.authorize(&context, "reset_breaker", Access::Administer).await?;
    let Some(dependency) = state.reliability.dependencies().find(|it| it.name() == name) else {
        let names: Vec<_> = state.reliability.dependencies().map(Dependency::name).collect();
        let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        let detail = format!("this node has no circuit breaker of that name; it has {names}");
        let title = "No such circuit breaker";
        return Err(Problem::new(StatusCode::NOT_FOUND, ErrorCode::BreakerNotFound, title, detail));
    };
    let (switch, held) = match hold {
        None => (BreakerCommand::Reset, ""),
        Some(ForcedBreakerState::Open) => (BreakerCommand::ForceOpen, ", held open"),
        Some(ForcedBreakerState::Closed) => (BreakerCommand::ForceClosed, ", held closed"),
    };
    let entry =
        state.service.administer(&context, "reset_breaker", format!("{name}{held}")).await?;
    if !context.dry_run {
        dependency.switch(switch);
    }
    entry.done();
    Ok(Json(dependency.report()))
}
