//! The job that scrubs all members. They take turns, so that a majority is never busy with it.

use std::time::Duration;

use http::Method;
use mainstay_api::{ErrorCode, JobProgress, MemberResults, Scrubbed};
use mainstay_service::{Access, RequestContext};

use super::next_step;
use crate::{
    job_table::{JobError, RunningJob},
    members::{self, Member, MemberCall},
    problem::Problem,
    state::AppState,
};

/// The time that one member gets for its scrub, and for showing that it responds at all.
const SCRUB_MAX: Duration = Duration::from_secs(60 * 60);
const RESPONSE_MAX: Duration = Duration::from_secs(10);

/// Fails if a member is damaged, or was not verified.
pub(super) async fn run(
    state: &AppState,
    context: &RequestContext,
    job: &RunningJob,
) -> Result<(), JobError> {
    let all = members_now(state, context, RESPONSE_MAX).await?;
    let mut results = MemberResults::default();
    for (done, member) in (0..).zip(&all) {
        let stage = format!("scrubbing the member {}", member.name);
        job.set_progress(JobProgress::new(&stage, done, Some(all.len() as u64)));
        member.record(job.unless_cancelled(scrub(state, context, member.id)).await?, &mut results);
        job.update(|job| job.scrub = Some(results.clone()));
    }
    let damaged = results.nodes.iter().filter(|(_name, scrubbed)| !is_intact(scrubbed));
    let damaged = damaged.map(|(name, _scrubbed)| format!("the member {name} is damaged"));
    let unverified =
        results.errors.keys().map(|name| format!("the member {name} was not verified"));
    let failures: Vec<_> = damaged.chain(unverified).collect();
    if failures.is_empty() { Ok(()) } else { Err(JobError::Failed(failures.join("; "))) }
}

async fn scrub(state: &AppState, context: &RequestContext, id: u64) -> Result<Scrubbed, Problem> {
    let ask = async |path, timeout| {
        let member = members_now(state, context, timeout).await?.into_iter().find(|it| it.id == id);
        let removed =
            || Problem::unavailable(ErrorCode::MemberUnreachable, "it was removed meanwhile");
        member.ok_or_else(removed)?.ask(MemberCall::new(&Method::POST, path)).await
    };
    // A member that hangs would otherwise hold the others up for an hour.
    ask("/v1/scrub?dry_run=true", RESPONSE_MAX).await?;
    ask("/v1/scrub", SCRUB_MAX).await
}

/// The members, with a new token: one lasts only a few minutes.
async fn members_now(
    state: &AppState,
    context: &RequestContext,
    timeout: Duration,
) -> Result<Vec<Member>, Problem> {
    let context = next_step(context);
    let authorized = state.service.authorize(&context, "scrub", Access::Administer).await?;
    members::all(state, &authorized, timeout)
}

fn is_intact(scrubbed: &Scrubbed) -> bool {
    scrubbed.damage.is_empty() && scrubbed.verified.iter().all(|part| part.failure.is_none())
}
