//! `/v1/jobs...`, and the routes that start a job.

use std::time::Duration;

use axum::extract::State;
use mainstay_api::{Job, JobList, KeyRestoreRequest};
use serde::Deserialize;

use crate::{
    extract::{Context, Json, JsonResult, NoBody, Path, Query, query::BoundedNumber},
    jobs::{self, JobRequest, Reach},
    state::SharedState,
};

/// The longest wait of one request: an hour.
const WAIT_MS_MAX: u32 = 3_600_000;

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct StartQuery {
    /// How long the response waits for the end of the job, which goes on in any case.
    wait_ms: BoundedNumber<0, WAIT_MS_MAX, 5_000>,
}

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct JobQuery {
    /// How long the response waits for the end of the job.
    wait_ms: BoundedNumber<0, WAIT_MS_MAX, 0>,
    /// Asks no other member.
    local: bool,
}

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct ReachQuery {
    /// Asks no other member.
    local: bool,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct JobPath {
    /// The id of the job.
    id: String,
}

/// `POST /v1/backup/verify`.
pub(super) async fn verify(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(StartQuery { wait_ms }): Query<StartQuery>,
    _: NoBody,
) -> JsonResult<Job> {
    jobs::start(&state, &context, JobRequest::Verify, duration(wait_ms.0)).await.map(Json)
}

/// `POST /v1/backup/restore-keys`.
pub(super) async fn restore_keys(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(StartQuery { wait_ms }): Query<StartQuery>,
    Json(request): Json<KeyRestoreRequest>,
) -> JsonResult<Job> {
    jobs::start(&state, &context, JobRequest::RestoreKeys(request), duration(wait_ms.0))
        .await
        .map(Json)
}

/// `POST /v1/cluster/scrub`.
pub(super) async fn scrub(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(StartQuery { wait_ms }): Query<StartQuery>,
    _: NoBody,
) -> JsonResult<Job> {
    jobs::start(&state, &context, JobRequest::Scrub, duration(wait_ms.0)).await.map(Json)
}

/// `GET /v1/jobs`.
pub(super) async fn list(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(ReachQuery { local }): Query<ReachQuery>,
) -> JsonResult<JobList> {
    jobs::list(&state, &context, reach(local)).await.map(Json)
}

/// `GET /v1/jobs/{id}`.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(JobQuery { wait_ms, local }): Query<JobQuery>,
    Path(JobPath { id }): Path<JobPath>,
) -> JsonResult<Job> {
    jobs::find(&state, &context, (&id, reach(local)), duration(wait_ms.0)).await.map(Json)
}

/// `DELETE /v1/jobs/{id}`.
pub(super) async fn cancel(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(ReachQuery { local }): Query<ReachQuery>,
    Path(JobPath { id }): Path<JobPath>,
) -> JsonResult<Job> {
    jobs::cancel(&state, &context, (&id, reach(local))).await.map(Json)
}

const fn reach(is_local: bool) -> Reach {
    if is_local { Reach::ThisNode } else { Reach::Cluster }
}

fn duration(ms: u32) -> Duration {
    Duration::from_millis(ms.into())
}
