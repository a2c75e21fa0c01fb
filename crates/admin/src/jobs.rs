//! Administrative work that takes long: verifying the archive, restoring keys and scrubbing all members.
//!
//! A job runs on the node that got the request, with the rights of the user who sent it. It goes on
//! when that client hangs up. Any member passes a request about a job on to that node. The audit log
//! has a line for the start of a job, and one for its end.

mod archive;
mod restore_keys;
mod scrub;

use std::time::Duration;

use http::{Method, StatusCode};
use mainstay_api::{ErrorCode, Job, JobList, KeyRestoreRequest};
use mainstay_monitoring::MemberNames;
use mainstay_service::{Authorized, RequestContext};
use mainstay_world::{BoxFuture, Instant, random_u64, timeout, whole_ms};
use tracing::info;

use self::restore_keys::KeyRestore;
use crate::{
    job_table::{JobError, RunningJob},
    members,
    node::{Call, Node},
    problem::Problem,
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

/// Starts a job, and waits up to `wait` for its end. A dry run stops after the checks.
///
/// # Errors
/// The user is no administrator, the request cannot work, or this node is running another job.
pub fn start(
    call: Call,
    request: JobRequest,
    wait: Duration,
) -> BoxFuture<'static, Result<Job, Problem>> {
    Box::pin(async move {
        let (Call { node, context }, operation) = (&call, request.operation());
        let authorized = call.admit_root(operation).await?;
        let work = match request {
            JobRequest::Verify => Work::Verify,
            JobRequest::Scrub => Work::Scrub,
            JobRequest::RestoreKeys(request) => {
                Work::RestoreKeys(KeyRestore::of(&call, &request).await?)
            }
        };
        let job = new_job(&authorized, context, work.describe());
        let subject = format!("start job {}: {}", job.id, job.understood);
        let is_only_checked = context.dry_run && !matches!(work, Work::RestoreKeys(_));
        let adding = async {
            work.check(node)?;
            node.jobs.check_is_idle()?;
            (!is_only_checked).then(|| node.jobs.add(job.clone())).transpose()
        };
        let Some((started, running)) = call.audited(operation, subject, adding).await? else {
            let mut planned = job;
            planned.id = "0".to_owned();
            return Ok(planned);
        };
        #[expect(clippy::disallowed_methods, reason = "a task for one request")]
        mainstay_world::spawn(run(call.clone(), operation, work, running));
        Ok(started.report_after(wait).await)
    })
}

/// The job `id`, after waiting up to `wait` for its end.
///
/// # Errors
/// The user is no administrator, there is no such job, or its node does not respond.
pub async fn find(call: Call, id: &str, reach: Reach, wait: Duration) -> Result<Job, Problem> {
    let authorized = call.admit_root("jobs").await?;
    if let Some(entry) = call.node.jobs.find(id) {
        return Ok(entry.report_after(wait).await);
    }
    let patience = members::patience(&call.context) + wait;
    let owner = owner(&call.node, &authorized, (id, reach), patience)?;
    let path = format!("/v1/jobs/{id}?local=true&wait_ms={}", whole_ms(wait));
    owner.forward(Method::GET, &path, &[]).await
}

/// Cancels the job `id`, unless it has ended.
///
/// # Errors
/// As [`find`].
pub async fn cancel(call: Call, id: &str, reach: Reach) -> Result<Job, Problem> {
    let (authorized, dry_run) = (call.admit_root("cancel_job").await?, call.context.dry_run);
    let Some(job) = call.node.jobs.find(id) else {
        let patience = members::patience(&call.context) + CANCEL_WAIT;
        let owner = owner(&call.node, &authorized, (id, reach), patience)?;
        let path = format!("/v1/jobs/{id}?local=true&dry_run={dry_run}");
        return owner.forward(Method::DELETE, &path, &[]).await;
    };
    call.audited("cancel_job", format!("job {id}"), async { Ok(()) }).await?;
    if dry_run {
        return Ok(job.report());
    }
    job.cancel("an administrator has cancelled it");
    Ok(job.report_after(CANCEL_WAIT).await)
}

/// The jobs that are running or remembered, the newest first.
///
/// # Errors
/// The user is no administrator.
pub async fn list(call: Call, reach: Reach) -> Result<JobList, Problem> {
    let authorized = call.admit_root("jobs").await?;
    let mut list = JobList::default();
    list.jobs = call.node.jobs.list();
    if reach == Reach::Cluster {
        let mut others = members::all(&call.node, &authorized, members::patience(&call.context))?;
        others.retain(|member| member.id != call.node.cluster.status().node_id);
        let results =
            members::forward_to_all::<JobList>(&others, Method::GET, "/v1/jobs?local=true", &[])
                .await;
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
    fn check(&self, node: &Node) -> Result<(), Problem> {
        match self {
            Self::Scrub => Ok(()),
            Self::RestoreKeys(restore) if !restore.needs_archive() => Ok(()),
            Self::Verify | Self::RestoreKeys(_) => archive::check(node).map(drop),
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

async fn run(call: Call, operation: &'static str, work: Work, job: RunningJob) {
    let Call { node, context } = &call;
    let working: BoxFuture<'_, _> = match &work {
        Work::Verify => Box::pin(archive::verify(node, &job)),
        Work::Scrub => Box::pin(scrub::run(node, context, &job)),
        Work::RestoreKeys(restore) => Box::pin(restore.run(node, context, &job)),
    };
    let too_long = |_elapsed| Err(JobError::Failed("it has not ended within a day".to_owned()));
    let Job { id, state: end, error, .. } =
        job.end(timeout(JOB_MAX, working).await.unwrap_or_else(too_long));
    let error = error.map(|why| format!(": {why}")).unwrap_or_default();
    let outcome = format!("end job {id}: {}{error}", end.as_str());
    info!(job = id, state = end.as_str(), work = work.describe(), "a job has ended");
    // If the user has lost the right meanwhile, the log has that refusal instead.
    if let Ok(entry) = node.service.administer(&next_step(context), operation, outcome).await {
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

/// The other member that has started the job `id`.
fn owner(
    node: &Node,
    authorized: &Authorized<'_>,
    (id, reach): (&str, Reach),
    patience: Duration,
) -> Result<members::Member, Problem> {
    let hexadecimal = |text| u64::from_str_radix(text, 16).ok();
    let node_id =
        id.split_once('-').and_then(|(node, own)| hexadecimal(own).and(hexadecimal(node)));
    let is_elsewhere =
        reach == Reach::Cluster && node_id != Some(authorized.cluster().status().node_id);
    let all = if is_elsewhere { members::all(node, authorized, patience)? } else { Vec::new() };
    all.into_iter().find(|member| Some(member.id) == node_id).ok_or_else(|| {
        let detail = "there is no such job; a node forgets its jobs when it restarts, and a job that \
            was running then may have done a part of its work. GET /v1/jobs lists all jobs";
        Problem::new(StatusCode::NOT_FOUND, ErrorCode::JobNotFound, "No such job", detail)
    })
}
