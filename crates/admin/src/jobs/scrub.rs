//! The job that scrubs all members. They take turns, so that a majority is never busy with it.

use std::time::Duration;

use http::Method;
use mainstay_api::{ErrorCode, JobProgress, MemberResults, Scrubbed};
use mainstay_service::{Access, RequestContext};

use super::next_step;
use crate::{
    job_table::{JobError, RunningJob},
    members::{self, Member},
    node::Node,
    problem::Problem,
};

/// The time that one member gets for its scrub, and for showing that it responds at all.
const SCRUB_MAX: Duration = Duration::from_secs(60 * 60);
const RESPONSE_MAX: Duration = Duration::from_secs(10);

/// Fails if a member is damaged, or was not verified.
pub(super) async fn run(
    node: &Node,
    context: &RequestContext,
    job: &RunningJob,
) -> Result<(), JobError> {
    let all = members_now(node, context, RESPONSE_MAX).await?;
    let mut results = MemberResults::default();
    for (done, member) in (0..).zip(&all) {
        let stage = format!("scrubbing the member {}", member.name);
        job.set_progress(JobProgress::new(&stage, done, Some(all.len() as u64)));
        let scrubbed = job.unless_cancelled(scrub(node, context, member.id)).await?;
        results
            .insert(member.name.clone(), scrubbed.map_err(|problem| problem.detail().to_owned()));
        job.update(|job| job.scrub = Some(results.clone()));
    }
    let damaged = results.nodes.iter().filter(|(_name, scrubbed)| !is_intact(scrubbed));
    let damaged = damaged.map(|(name, _scrubbed)| format!("the member {name} is damaged"));
    let unverified =
        results.errors.keys().map(|name| format!("the member {name} was not verified"));
    let failures: Vec<_> = damaged.chain(unverified).collect();
    if failures.is_empty() { Ok(()) } else { Err(JobError::Failed(failures.join("; "))) }
}

async fn scrub(node: &Node, context: &RequestContext, id: u64) -> Result<Scrubbed, Problem> {
    let ask = async |path, timeout| {
        let member = members_now(node, context, timeout).await?.into_iter().find(|it| it.id == id);
        let removed =
            || Problem::unavailable(ErrorCode::MemberUnreachable, "it was removed meanwhile");
        member.ok_or_else(removed)?.forward(Method::POST, path, &[]).await
    };
    // A member that hangs would otherwise hold the others up for an hour.
    ask("/v1/scrub?dry_run=true", RESPONSE_MAX).await?;
    ask("/v1/scrub", SCRUB_MAX).await
}

/// The members, with a new token: one lasts only a few minutes.
async fn members_now(
    node: &Node,
    context: &RequestContext,
    timeout: Duration,
) -> Result<Vec<Member>, Problem> {
    let context = next_step(context);
    let authorized = node.service.authorize(&context, "scrub", Access::Administer).await?;
    members::all(node, &authorized, timeout)
}

fn is_intact(scrubbed: &Scrubbed) -> bool {
    scrubbed.damage.is_empty() && scrubbed.verified.iter().all(|part| part.failure.is_none())
}
