//! `/v1/jobs...`, and the routes that start a job.

use std::time::Duration;

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use mainstay_admin::{
    Problem,
    jobs::{self, JobRequest, Reach},
};
use mainstay_api::{ErrorCode, Job, JobList, JobState, KeyRestoreRequest, TookEffect};
use serde::Deserialize;

use crate::{
    request::{Admin, Json, JsonResult, Path, Query, query::BoundedNumber},
    response::problem::ErrorResponse,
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

/// A job with the status of its state, so that a script that checks only the status is not misled.
pub(crate) struct JobResponse(Job);

type JobResult = Result<JobResponse, ErrorResponse>;

impl IntoResponse for JobResponse {
    fn into_response(self) -> Response {
        match self.0.state {
            JobState::Succeeded | JobState::NotStarted => Json(self.0).into_response(),
            JobState::Running => (StatusCode::ACCEPTED, Json(self.0)).into_response(),
            _ => ErrorResponse(failure(&self.0)).into_response(),
        }
    }
}

/// The problem of a job that has not succeeded, which also has the fields of the job. No other
/// problem has its status, and neither clients nor proxies retry at it.
fn failure(job: &Job) -> Problem {
    let took_effect = match job.restore.as_ref().filter(|_restore| !job.dry_run) {
        None => TookEffect::No,
        // Its first transaction may have had no response.
        Some(restore) if restore.done == 0 => TookEffect::Unknown,
        Some(_restore) => TookEffect::Yes,
    };
    let why = job.error.as_deref().unwrap_or_default();
    let detail = format!("the job {} on the node {} has not succeeded: {why}", job.id, job.node);
    Problem::new(StatusCode::FAILED_DEPENDENCY, ErrorCode::JobFailed, "The job has failed", "")
        .of_all_steps(took_effect, detail)
        .with_members(job)
}

/// `POST /v1/backup/verify`.
pub(super) async fn verify(
    Admin(call): Admin,
    Query(StartQuery { wait_ms }): Query<StartQuery>,
) -> JobResult {
    Ok(JobResponse(jobs::start(call, JobRequest::Verify, duration(wait_ms.0)).await?))
}

/// `POST /v1/backup/restore-keys`.
pub(super) async fn restore_keys(
    Admin(call): Admin,
    Query(StartQuery { wait_ms }): Query<StartQuery>,
    Json(request): Json<KeyRestoreRequest>,
) -> JobResult {
    Ok(JobResponse(jobs::start(call, JobRequest::RestoreKeys(request), duration(wait_ms.0)).await?))
}

/// `POST /v1/cluster/scrub`.
pub(super) async fn scrub(
    Admin(call): Admin,
    Query(StartQuery { wait_ms }): Query<StartQuery>,
) -> JobResult {
    Ok(JobResponse(jobs::start(call, JobRequest::Scrub, duration(wait_ms.0)).await?))
}

/// `GET /v1/jobs`.
pub(super) async fn list(
    Admin(call): Admin,
    Query(ReachQuery { local }): Query<ReachQuery>,
) -> JsonResult<JobList> {
    Ok(Json(jobs::list(call, reach(local)).await?))
}

/// `GET /v1/jobs/{id}`.
pub(super) async fn get(
    Admin(call): Admin,
    Query(JobQuery { wait_ms, local }): Query<JobQuery>,
    Path(JobPath { id }): Path<JobPath>,
) -> JobResult {
    Ok(JobResponse(jobs::find(call, &id, reach(local), duration(wait_ms.0)).await?))
}

/// `DELETE /v1/jobs/{id}`.
pub(super) async fn cancel(
    Admin(call): Admin,
    Query(ReachQuery { local }): Query<ReachQuery>,
    Path(JobPath { id }): Path<JobPath>,
) -> JsonResult<Job> {
    Ok(Json(jobs::cancel(call, &id, reach(local)).await?))
}

const fn reach(is_local: bool) -> Reach {
    if is_local { Reach::ThisNode } else { Reach::Cluster }
}

fn duration(ms: u32) -> Duration {
    Duration::from_millis(ms.into())
}
