//! Verifies the memory and files of this node, and offers the jobs that only read.

use std::time::Duration;

use mainstay_api::{ErrorCode, Job, JobState, Scrubbed};
use mainstay_consensus::RequestRejection;
use mainstay_service::ServiceError;

use super::{Form, FormField};
use crate::{
    jobs::{self, JobRequest, Reach},
    node::Call,
    problem::Problem,
    report::integrity_status,
};

pub(super) const FORMS: &[Form] = &[
    Form {
        name: "job",
        title: "Start a job",
        effect: "It only reads.",
        field: |_authorized| {
            let jobs = [("verify", "Verify the archive"), ("scrub", "Scrub all members")];
            FormField::Choice(jobs.map(|(job, label)| (job.to_owned(), label.to_owned())).into())
        },
        command_line: |_authorized, job| {
            format!("mainstay {}", if job == "verify" { "backup verify" } else { job })
        },
        submit: |call, job| Box::pin(submit_job(call, job)),
    },
    Form {
        name: "cancel_job",
        title: "Cancel a job",
        effect: "What it has written stays.",
        field: |_authorized| FormField::Linked,
        command_line: |authorized, id| {
            let urls = authorized.cluster().own_record().client_urls;
            format!("curl -X DELETE {}/v1/jobs/{id}", urls.first().map_or("", String::as_str))
        },
        submit: |call, id| Box::pin(submit_cancellation(call, id)),
    },
];

async fn submit_job(call: Call, job: &str) -> Result<String, Problem> {
    let request = match job {
        "verify" => JobRequest::Verify,
        "scrub" => JobRequest::Scrub,
        _ => return Err(Problem::bad_parameter("job", "is neither verify nor scrub")),
    };
    let Job { node, understood, dry_run, .. } = jobs::start(call, request, Duration::ZERO).await?;
    let verb = if dry_run { "would" } else { "has begun to" };
    Ok(format!("The node {node} {verb} {understood}. The page Recovery shows the progress"))
}

async fn submit_cancellation(call: Call, id: &str) -> Result<String, Problem> {
    let dry_run = call.context.dry_run;
    let Job { state, understood, .. } = jobs::cancel(call, id, Reach::Cluster).await?;
    match state {
        JobState::Running if dry_run => Ok(format!("This job would stop: {understood}")),
        JobState::Running => Ok("The job stops after its present step".to_owned()),
        JobState::Cancelled => Ok("The job is cancelled".to_owned()),
        _ended => {
            Err(Problem::conflict(ErrorCode::JobNotFound, "Too late", "the job has ended already"))
        }
    }
}

/// Verifies this node. It takes as long as it needs, and ends when the future is dropped.
///
/// # Errors
/// The user is no administrator, or the node is in no cluster. Damage is a result, and no error.
pub async fn scrub(call: Call) -> Result<Scrubbed, Problem> {
    let scrubbing = async {
        if call.context.dry_run {
            return Ok(Vec::new());
        }
        let results = call.node.repairs.scrub().await;
        Ok(results.ok_or(ServiceError::from(RequestRejection::NotReady))?)
    };
    let results = call.audited("scrub", "this node", scrubbing).await?;
    Ok(integrity_status::scrubbed(&call.node.replica, &results))
}
