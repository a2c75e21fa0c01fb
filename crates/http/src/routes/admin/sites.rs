//! `/v1/dr...`: the state of the site, and changes of its role.

use axum::{Extension, extract::State};
use http::StatusCode;
use mainstay_api::{PairPlan, SitePlan, SiteRequest, SiteStatus};
use mainstay_disaster_recovery::{RoleChange, RoleChangeError, RoleChangePlan};
use mainstay_monitoring::site_status;
use mainstay_service::Access;
use mainstay_world::{Instant, whole_ms};
use serde::Deserialize;

use crate::{
    extract::{Context, Json, JsonResult, NoQuery, Query},
    problem::Problem,
    routes::admin::{backup::no_archive, pair},
    state::SharedState,
};

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct RoleChangeQuery {
    /// Fails over whatever the witness says; only for a failover.
    force: bool,
}

/// `GET /v1/dr`.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> JsonResult<SiteStatus> {
    state.service.authorize(&context, "site_status", Access::Status).await?;
    let sites = state.sites.as_ref().ok_or_else(no_archive)?;
    Ok(Json(site_status::of(sites)))
}

/// `POST /v1/dr/switchover`, `failover`, `failback` and `drill`.
pub(super) async fn order(
    State(state): State<SharedState>,
    Context(mut context): Context,
    Extension(order): Extension<RoleChange>,
    Query(query): Query<RoleChangeQuery>,
    Json(body): Json<SiteRequest>,
) -> JsonResult<SitePlan> {
    context.dry_run |= body.dry_run;
    let (dry_run, force) = (context.dry_run, query.force || body.force);
    let (order, operation) = match order {
        RoleChange::Failover if !force => (order, "failover"),
        RoleChange::Failover | RoleChange::ForcedFailover => {
            (RoleChange::ForcedFailover, "forced_failover")
        }
        _ if force => {
            return Err(Problem::bad_request("bad_request", "only a failover can be forced"));
        }
        RoleChange::Switchover | RoleChange::Failback | RoleChange::Drill => (order, "switchover"),
    };
    let operation = if dry_run { "site_dry_run" } else { operation };
    let entry = state.service.administer(&context, operation, format!("{order:?}")).await?;
    let Some(sites) = &state.sites else {
        entry.refused(&"this node has no archive");
        return Err(no_archive());
    };
    let outcome = async {
        let mut plan = sites.plan(order).await?;
        if !dry_run {
            let started = Instant::now();
            sites.execute(&plan).await?;
            plan.duration = started.elapsed();
        }
        Ok::<_, RoleChangeError>(plan)
    }
    .await;
    match &outcome {
        Ok(_plan) => entry.done(),
        Err(RoleChangeError::Unfinished) => {}
        Err(error) => entry.refused(error),
    }
    let plan = outcome.map_err(problem)?;
    let RoleChangePlan { steps, kept_revision, loss_ms_max, overrides, duration, epoch, .. } = plan;
    let duration_ms = whole_ms(duration);
    let plan =
        SitePlan { dry_run, steps, kept_revision, loss_ms_max, overrides, duration_ms, epoch };
    Ok(Json(plan))
}

/// `POST /v1/dr/cancel`.
pub(super) async fn cancel(
    State(state): State<SharedState>,
    Context(mut context): Context,
    _: NoQuery,
    Json(body): Json<SiteRequest>,
) -> JsonResult<PairPlan> {
    if body.force {
        return Err(Problem::bad_request("bad_request", "only a failover can be forced"));
    }
    context.dry_run |= body.dry_run;
    let entry = state.service.administer(&context, "cancel_failover", String::new()).await?;
    let Some(sites) = &state.sites else {
        entry.refused(&"this node has no archive");
        return Err(no_archive());
    };
    let outcome = sites.cancel(context.dry_run).await;
    match &outcome {
        Ok(_steps) => entry.done(),
        Err(RoleChangeError::Unfinished) => {}
        Err(error) => entry.refused(error),
    }
    Ok(Json(pair::plan(outcome.map_err(problem)?, context.dry_run)))
}

fn problem(error: RoleChangeError) -> Problem {
    match error {
        RoleChangeError::Unfinished => Problem::outcome_unknown(error.to_string()),
        _ => Problem::new(
            StatusCode::CONFLICT,
            "site_order_refused",
            "The roles stay as they are",
            error.to_string(),
        ),
    }
}
