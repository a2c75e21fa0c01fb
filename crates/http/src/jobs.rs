//! Administrative work that takes long: verifying the archive, restoring keys and scrubbing all members.
//!
//! A job runs on the node that got the request, with the rights of the user who sent it. It goes on
//! when that client hangs up. Any member passes a request about a job on to that node. The audit log
//! has a line for the start of a job, and one for its end.

mod archive;
mod restore_keys;
mod scrub;

use std::{sync::Arc, time::Duration};

use http::{Method, StatusCode};
use mainstay_api::{ErrorCode, Job, JobList, KeyRestoreRequest};
use mainstay_monitoring::MemberNames;
use mainstay_service::{Access, Authorized, RequestContext};
use mainstay_world::{BoxFuture, Instant, random_u64, timeout, whole_ms};
use tracing::info;

use self::restore_keys::KeyRestore;
use crate::{
    job_table::{JobEntry, JobError, RunningJob},
    members::{self, MemberCall},
    problem::Problem,
    state::{AppState, SharedState},
};

/// The longest that a job may run.
const JOB_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// How long a cancellation waits for the job to stop.
const CANCEL_WAIT: Duration = Duration::from_secs(2);

/// What a job is to do.
#[derive(Debug)]
pub enum JobRequest {
    /// Reads the whole archive and compares every state hash.
    Verify,
    /// Lets one member after the other verify its memory and files.
    Scrub,
    /// Puts keys back as they were. Its dry run is a job, too, which finds the difference.
    RestoreKeys(KeyRestoreRequest),
}

/// A request that has passed its checks.
enum Work {
    Verify,
    Scrub,
    RestoreKeys(KeyRestore),
}

/// Which members are asked about jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// All of them.
    Cluster,
    /// Only this node.
    ThisNode,
}

/// Starts a job, and waits up to `wait` for its end.
///
/// # Errors
/// The user is no administrator, the request cannot work, or this node is running another job.
pub fn start<'a>(
    state: &'a SharedState,
    context: &'a RequestContext,
    request: JobRequest,
    wait: Duration,
) -> BoxFuture<'a, Result<Job, Problem>> {
    Box::pin(async move {
        let operation = request.operation();
        let authorized = state.service.authorize(context, operation, Access::Administer).await?;
        let work = match request {
            JobRequest::Verify => Work::Verify,
            JobRequest::Scrub => Work::Scrub,
            JobRequest::RestoreKeys(request) => {
                Work::RestoreKeys(KeyRestore::of(&state.service, context, &request).await?)
            }
        };
        let mut job = new_job(&authorized, context, work.describe());
        let subject = format!("start job {}: {}", job.id, job.understood);
        let entry = state.service.administer(context, operation, subject).await?;
        let checked = work.check(state).and_then(|()| state.port.jobs.check_is_idle());
        if checked.is_ok() && context.dry_run && !matches!(work, Work::RestoreKeys(_)) {
            entry.done();
            job.id = "0".to_owned();
            return Ok(job);
        }
        let (started, running) = match checked.and_then(|()| state.port.jobs.add(job)) {
            Ok(added) => added,
            Err(problem) => {
                entry.refused(&problem.detail());
                return Err(problem);
            }
        };
        entry.done();
        #[expect(clippy::disallowed_methods, reason = "a task for one request")]
        mainstay_world::spawn(run(Arc::clone(state), context.clone(), operation, work, running));
        Ok(started.report_after(wait).await)
    })
}

/// The job `id`, after waiting up to `wait` for its end.
///
/// # Errors
/// The user is no administrator, there is no such job, or its node does not respond.
pub async fn find(
    state: &AppState,
    context: &RequestContext,
    (id, reach): (&str, Reach),
    wait: Duration,
) -> Result<Job, Problem> {
    let authorized = state.service.authorize(context, "jobs", Access::Administer).await?;
    if let Some(entry) = state.port.jobs.find(id) {
        return Ok(entry.report_after(wait).await);
    }
    let patience = members::patience(context) + wait;
    let owner = owner(state, &authorized, (id, reach), patience)?;
    let path = format!("/v1/jobs/{id}?local=true&wait_ms={}", whole_ms(wait));
    owner.ask(MemberCall::new(&Method::GET, &path)).await
}

/// Cancels the job `id`, unless it has ended.
///
/// # Errors
/// As [`find`].
pub async fn cancel(
    state: &AppState,
    context: &RequestContext,
    (id, reach): (&str, Reach),
) -> Result<Job, Problem> {
    let authorized = state.service.authorize(context, "cancel_job", Access::Administer).await?;
    if let Some(entry) = state.port.jobs.find(id) {
        return cancel_own(state, context, id, entry).await;
    }
    let patience = members::patience(context) + CANCEL_WAIT;
    let owner = owner(state, &authorized, (id, reach), patience)?;
    let path = format!("/v1/jobs/{id}?local=true&dry_run={}", context.dry_run);
    owner.ask(MemberCall::new(&Method::DELETE, &path)).await
}

/// The jobs that are running or remembered, the newest first.
///
/// # Errors
/// The user is no administrator.
pub async fn list(
    state: &AppState,
    context: &RequestContext,
    reach: Reach,
) -> Result<JobList, Problem> {
    let authorized = state.service.authorize(context, "jobs", Access::Administer).await?;
    let mut list = JobList::default();
    list.jobs = state.port.jobs.list();
    if reach == Reach::Cluster {
        let mut others = members::all(state, &authorized, members::patience(context))?;
        others.retain(|member| member.id != authorized.cluster().status().node_id);
        let call = MemberCall::new(&Method::GET, "/v1/jobs?local=true");
        let results = members::ask_all::<JobList>(&others, call).await;
        list.jobs.extend(results.nodes.into_values().flat_map(|theirs| theirs.jobs));
        list.jobs.sort_by_key(|job| std::cmp::Reverse(job.started_ms));
        list.errors = results.errors;
    }
    Ok(list)
}

impl JobRequest {
    /// Its operation in the audit log.
    const fn operation(&self) -> &'static str {
        match self {
            Self::Verify => "backup",
            Self::Scrub => "scrub",
            Self::RestoreKeys(_) => "restore_keys",
        }
    }
}

impl Work {
    fn describe(&self) -> String {
        match self {
            Self::Verify => "verify the whole archive".to_owned(),
            Self::Scrub => "scrub all members, one after the other".to_owned(),
            Self::RestoreKeys(restore) => restore.describe(),
        }
    }

    /// Fails if the work needs the archive, and this node cannot read it now.
    fn check(&self, state: &AppState) -> Result<(), Problem> {
        match self {
            Self::Scrub => Ok(()),
            Self::RestoreKeys(restore) if !restore.needs_archive() => Ok(()),
            Self::Verify | Self::RestoreKeys(_) => archive::check(state).map(drop),
        }
    }
}

fn new_job(authorized: &Authorized<'_>, context: &RequestContext, understood: String) -> Job {
    let status = authorized.cluster().status();
    let mut job = Job::default();
    job.id = format!("{:x}-{:08x}", status.node_id, random_u64() >> 32);
    job.node = MemberNames::of(&status).display_name(status.node_id);
    job.user = authorized.user().unwrap_or_default().to_owned();
    (job.understood, job.dry_run) = (understood, context.dry_run);
    job
}

async fn run(
    state: SharedState,
    context: RequestContext,
    operation: &'static str,
    work: Work,
    job: RunningJob,
) {
    let working: BoxFuture<'_, _> = match &work {
        Work::Verify => Box::pin(archive::verify(&state, &job)),
        Work::Scrub => Box::pin(scrub::run(&state, &context, &job)),
        Work::RestoreKeys(restore) => Box::pin(restore.run(&state, &context, &job)),
    };
    let too_long = |_elapsed| Err(JobError::Failed("it has not ended within a day".to_owned()));
    let Job { id, state: end, error, .. } =
        job.end(timeout(JOB_MAX, working).await.unwrap_or_else(too_long));
    let error = error.map(|why| format!(": {why}")).unwrap_or_default();
    let outcome = format!("end job {id}: {}{error}", end.as_str());
    info!(job = id, state = end.as_str(), work = work.describe(), "a job has ended");
    // If the user has lost the right meanwhile, the log has that refusal instead.
    if let Ok(entry) = state.service.administer(&next_step(&context), operation, outcome).await {
        entry.done();
    }
}

/// The context for the next request that a job makes for its user. It has neither the deadline nor the
/// idempotency key of the request that started the job.
fn next_step(context: &RequestContext) -> RequestContext {
    const STEP_MAX: Duration = Duration::from_secs(10);
    let (deadline, origin) = (Instant::now() + STEP_MAX, mainstay_kv::Origin::Unnumbered);
    RequestContext { deadline, origin, ..context.clone() }
}

async fn cancel_own(
    state: &AppState,
    context: &RequestContext,
    id: &str,
    job: JobEntry,
) -> Result<Job, Problem> {
    state.service.administer(context, "cancel_job", format!("job {id}")).await?.done();
    if context.dry_run {
        return Ok(job.report());
    }
    job.cancel("an administrator has cancelled it");
    Ok(job.report_after(CANCEL_WAIT).await)
}

/// The other member that has started the job `id`.
fn owner(
    state: &AppState,
    authorized: &Authorized<'_>,
    (id, reach): (&str, Reach),
    patience: Duration,
) -> Result<members::Member, Problem> {
    let hexadecimal = |text| u64::from_str_radix(text, 16).ok();
    let node_id =
        id.split_once('-').and_then(|(node, own)| hexadecimal(own).and(hexadecimal(node)));
    let is_elsewhere =
        reach == Reach::Cluster && node_id != Some(authorized.cluster().status().node_id);
    let all = if is_elsewhere { members::all(state, authorized, patience)? } else { Vec::new() };
    all.into_iter().find(|member| Some(member.id) == node_id).ok_or_else(|| {
        let detail = "there is no such job; a node forgets its jobs when it restarts, and a job that \
            was running then may have done a part of its work. GET /v1/jobs lists all jobs";
        Problem::new(StatusCode::NOT_FOUND, ErrorCode::JobNotFound, "No such job", detail)
    })
}
