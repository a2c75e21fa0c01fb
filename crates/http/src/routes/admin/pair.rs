//! `/v1/dr/pair...`: the stored rules of the archive and of the pair of sites, and their changes.

use axum::extract::State;
use http::StatusCode;
use mainstay_api::{PairPlan, PairStatus, RulesRequest, SiteRequest, WitnessRequest};
use mainstay_disaster_recovery::{PairChange, PairChangeError};
use mainstay_monitoring::pair_status;
use mainstay_service::{Access, RequestContext};

use crate::{
    extract::{Context, Json, JsonResult, NoQuery},
    problem::Problem,
    state::SharedState,
};

/// `GET /v1/dr/pair`.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> JsonResult<PairStatus> {
    let authorized = state.service.authorize(&context, "pair_status", Access::Status).await?;
    Ok(Json(pair_status::of(authorized.consensus(), state.sites.as_ref())))
}

/// `POST /v1/dr/pair/apply`.
pub(super) async fn apply(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Json(body): Json<SiteRequest>,
) -> JsonResult<PairPlan> {
    if body.force {
        return Err(Problem::bad_request("bad_request", "this cannot be forced"));
    }
    change(&state, context, PairChange::ApplyOptions, body.dry_run).await
}

/// `POST /v1/dr/pair/rules`.
pub(super) async fn set(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Json(body): Json<RulesRequest>,
) -> JsonResult<PairPlan> {
    let dry_run = body.dry_run;
    change(&state, context, PairChange::Set(body), dry_run).await
}

/// `POST /v1/dr/pair/witness`.
pub(super) async fn move_witness(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Json(body): Json<WitnessRequest>,
) -> JsonResult<PairPlan> {
    change(&state, context, PairChange::MoveWitness(body.endpoints), body.dry_run).await
}

/// `POST /v1/dr/pair/witness/check`.
pub(super) async fn check_witness(
    State(state): State<SharedState>,
    Context(mut context): Context,
    _: NoQuery,
    Json(body): Json<WitnessRequest>,
) -> JsonResult<PairPlan> {
    context.dry_run = true;
    let entry =
        state.service.administer(&context, "change_pair", "CheckWitness".to_owned()).await?;
    match state.pair.check_witness(&body.endpoints).await {
        Ok(found) => {
            entry.done();
            Ok(Json(plan(vec![found], true)))
        }
        Err(error) => {
            entry.refused(&error);
            Err(refusal(&error))
        }
    }
}

/// `POST /v1/dr/pair/leave`.
pub(super) async fn leave(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Json(SiteRequest { dry_run, force }): Json<SiteRequest>,
) -> JsonResult<PairPlan> {
    change(&state, context, PairChange::Leave { force }, dry_run).await
}

async fn change(
    state: &SharedState,
    mut context: RequestContext,
    change: PairChange,
    dry_run: bool,
) -> JsonResult<PairPlan> {
    context.dry_run |= dry_run;
    // A URL that is refused may hold a password, so none goes to the audit log.
    let subject = match &change {
        PairChange::MoveWitness(_urls) => "MoveWitness".to_owned(),
        other => format!("{other:?}"),
    };
    let entry = state.service.administer(&context, "change_pair", subject).await?;
    match state.pair.change(change, context.dry_run).await {
        Ok(steps) => {
            entry.done();
            Ok(Json(plan(steps, context.dry_run)))
        }
        Err(error @ (PairChangeError::Unfinished | PairChangeError::Unarchived)) => {
            Err(Problem::outcome_unknown(error.to_string()))
        }
        Err(error) => {
            entry.refused(&error);
            Err(refusal(&error))
        }
    }
}

fn refusal(error: &PairChangeError) -> Problem {
    let title = "The rules stay as they are";
    Problem::new(StatusCode::CONFLICT, "site_order_refused", title, error.to_string())
}

pub(super) fn plan(steps: Vec<String>, dry_run: bool) -> PairPlan {
    let mut plan = PairPlan::default();
    (plan.steps, plan.dry_run) = (steps, dry_run);
    plan
}
