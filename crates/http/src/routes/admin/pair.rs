//! `/v1/dr/pair...`: the stored rules of the archive and of the pair of sites, and their changes.

use axum::extract::State;
use http::StatusCode;
use mainstay_api::{ErrorCode, PairPlan, PairStatus, RulesRequest, SiteRequest, WitnessRequest};
use mainstay_disaster_recovery::{PairChange, PairChangeError};
use mainstay_kv::text;
use mainstay_monitoring::pair_status;
use mainstay_service::{Access, RequestContext};
use mainstay_world::without_url_secrets;

use crate::{
    extract::{Context, Json, JsonResult, NoQuery, Query, query::ForceQuery},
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
    Ok(Json(pair_status::of(authorized.replica(), authorized.cluster(), state.sites.as_ref())))
}

/// `POST /v1/dr/pair/apply`.
pub(super) async fn apply(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Json(body): Json<SiteRequest>,
) -> JsonResult<PairPlan> {
    if body.force {
        return Err(Problem::bad_request(ErrorCode::BadRequest, "this cannot be forced"));
    }
    change(&state, context, PairChange::ApplyOptions).await
}

/// `POST /v1/dr/pair/rules`.
pub(super) async fn set(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Json(body): Json<RulesRequest>,
) -> JsonResult<PairPlan> {
    change(&state, context, PairChange::Set(body)).await
}

/// `POST /v1/dr/pair/witness`.
pub(super) async fn move_witness(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Json(body): Json<WitnessRequest>,
) -> JsonResult<PairPlan> {
    change(&state, context, PairChange::MoveWitness(body.endpoints)).await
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
        state.service.administer(&context, "change_pair", "check a witness".to_owned()).await?;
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
    Query(ForceQuery { force }): Query<ForceQuery>,
    _: Json<SiteRequest>,
) -> JsonResult<PairPlan> {
    change(&state, context, PairChange::Leave { force }).await
}

async fn change(
    state: &SharedState,
    context: RequestContext,
    change: PairChange,
) -> JsonResult<PairPlan> {
    let entry = state.service.administer(&context, "change_pair", describe(&change)).await?;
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

/// What `change` does, for the audit log.
fn describe(change: &PairChange) -> String {
    match change {
        PairChange::ApplyOptions => "make the voters' options the rules".to_owned(),
        PairChange::Set(rules) => {
            let rules = serde_json::json!(rules);
            let given = rules.as_object().into_iter().flatten();
            let given = given.filter(|(name, value)| *name != "dry_run" && !value.is_null());
            given.fold("set".to_owned(), |text, (name, value)| format!("{text} {name}={value}"))
        }
        PairChange::MoveWitness(urls) => {
            let shown = urls.iter().map(|url| without_url_secrets(url));
            format!("move the witness to {}", text::list(shown))
        }
        PairChange::Leave { force: false } => "leave the pair".to_owned(),
        PairChange::Leave { force: true } => "leave the pair, forced".to_owned(),
    }
}

fn refusal(error: &PairChangeError) -> Problem {
    let title = "The rules stay as they are";
    Problem::new(StatusCode::CONFLICT, ErrorCode::SiteOrderRefused, title, error.to_string())
}

pub(super) fn plan(steps: Vec<String>, dry_run: bool) -> PairPlan {
    let mut plan = PairPlan::default();
    (plan.steps, plan.dry_run) = (steps, dry_run);
    plan
}
