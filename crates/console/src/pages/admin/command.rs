//! The administrative commands of the console: what each would do, and doing it.
//!
//! They call the service with the context of the browser's request, so permissions and the audit log
//! apply as in the API. None is forced, and none changes anything more when a form is sent twice.

use std::{error::Error, time::Duration};

use mainstay_api::{ErrorCode, Job, JobState, SettingsChange};
use mainstay_http::{
    Problem, SharedState,
    jobs::{self, JobRequest, Reach},
};
use mainstay_monitoring::MemberNames;
use mainstay_peer::message::{MemberChange, MemberOperation, MemberRequest};
use mainstay_service::{Authorized, RequestContext, Service};
use serde::Deserialize;

/// A sentence about the effect, or the reason for a refusal.
type CommandResult = Result<String, Box<dyn Error + Send + Sync>>;

/// A command; members are given by id, because a replacement has the name of its predecessor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Command {
    Leader(u64),
    Promote(u64),
    Remove(u64),
    Compact(u64),
    ReadOnly(bool),
    Verify,
    Scrub,
    CancelJob(String),
}

/// The fields of the forms.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CommandQuery {
    leader: Option<u64>,
    promote: Option<u64>,
    remove: Option<u64>,
    compact: Option<u64>,
    read_only: Option<bool>,
    job: Option<JobName>,
    cancel_job: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum JobName {
    Verify,
    Scrub,
}

impl CommandQuery {
    /// The command, if there is one.
    pub(super) fn command(self) -> Result<Option<Command>, Problem> {
        let named = [
            self.leader.map(Command::Leader),
            self.promote.map(Command::Promote),
            self.remove.map(Command::Remove),
            self.compact.map(Command::Compact),
            self.read_only.map(Command::ReadOnly),
            self.job.map(|name| match name {
                JobName::Verify => Command::Verify,
                JobName::Scrub => Command::Scrub,
            }),
            self.cancel_job.map(Command::CancelJob),
        ];
        let mut named = named.into_iter().flatten();
        match (named.next(), named.next()) {
            (command, None) => Ok(command),
            _ => Err(Problem::bad_request(
                ErrorCode::BadParameter,
                "name one command; nothing was done",
            )),
        }
    }
}

impl Command {
    /// The command line that does the same.
    pub(super) fn in_a_shell(&self) -> String {
        let words = match self {
            Self::Leader(id) => format!("leader transfer {id}"),
            Self::Promote(id) => format!("member promote {id}"),
            Self::Remove(id) => format!("member remove {id}"),
            Self::Compact(revision) => format!("compact {revision}"),
            Self::ReadOnly(on) => format!("read-only {}", if *on { "on" } else { "off" }),
            Self::Verify => "backup verify".to_owned(),
            Self::Scrub => "scrub".to_owned(),
            Self::CancelJob(id) => return format!("curl -X DELETE URL/v1/jobs/{id}"),
        };
        format!("mainstay {words}")
    }

    /// Says what the command would do, and changes nothing.
    pub(super) async fn dry_run(
        self,
        node: &SharedState,
        authorized: &Authorized<'_>,
        context: &RequestContext,
    ) -> CommandResult {
        let (service, dry_run) =
            (&node.service, RequestContext { dry_run: true, ..context.clone() });
        match self {
            Self::Verify => start_job(node, &dry_run, JobRequest::Verify).await,
            Self::Scrub => start_job(node, &dry_run, JobRequest::Scrub).await,
            Self::CancelJob(id) => cancel_job(node, &dry_run, &id).await,
            Self::Leader(id) => {
                let status = authorized.cluster().status();
                let member = status.members.get(&id).ok_or("there is no such member")?;
                let name = &member.record.name;
                let obstacle = match status.leader {
                    None => "cannot take over while there is no leader",
                    Some(leader) if leader == id => "leads already",
                    Some(_) if !member.voter => "has no vote",
                    Some(_) if !member.healthy => "does not answer",
                    Some(_) => {
                        return Ok(format!("{name} would lead; writes wait for the hand-over"));
                    }
                };
                Err(format!("{name} {obstacle}").into())
            }
            Self::Promote(id) => {
                change(service, context, MemberOperation::Promote { id }, true).await
            }
            Self::Remove(id) => {
                change(service, context, MemberOperation::Remove { id }, true).await
            }
            Self::Compact(revision) => {
                let (oldest, newest) =
                    authorized.store(|store| (store.compact_revision(), store.revision()));
                if revision <= oldest || revision > newest {
                    return Err(format!(
                        "the revision must be above {oldest} and at most {newest}"
                    )
                    .into());
                }
                Ok(format!(
                    "Revisions {oldest} to {} could no longer be read or watched; every key keeps \
                     its present value",
                    revision - 1
                ))
            }
            Self::ReadOnly(true) => {
                Ok("Writes would be refused; reads, watches and renewals of leases go on".into())
            }
            Self::ReadOnly(false) => Ok("Writes would be accepted again".into()),
        }
    }

    /// Carries the command out.
    pub(super) async fn run(
        self,
        node: &SharedState,
        authorized: &Authorized<'_>,
        context: &RequestContext,
    ) -> CommandResult {
        let service = &node.service;
        match self {
            Self::Verify => start_job(node, context, JobRequest::Verify).await,
            Self::Scrub => start_job(node, context, JobRequest::Scrub).await,
            Self::CancelJob(id) => cancel_job(node, context, &id).await,
            Self::Leader(id) => {
                let done = service.transfer_leadership(context, Some(id)).await?;
                let name =
                    MemberNames::of(&authorized.cluster().status()).display_name(done.leader);
                Ok(format!("{name} leads, in term {}", done.term))
            }
            Self::Promote(id) => {
                change(service, context, MemberOperation::Promote { id }, false).await
            }
            Self::Remove(id) => {
                change(service, context, MemberOperation::Remove { id }, false).await
            }
            Self::Compact(revision) => {
                service.compact(context, revision).await?;
                Ok(format!("The history begins at revision {revision}"))
            }
            Self::ReadOnly(read_only) => {
                let change =
                    SettingsChange { read_only: Some(read_only), ..SettingsChange::default() };
                service.configure(context, change.values()).await?;
                Ok(format!("Read-only mode is {}", if read_only { "on" } else { "off" }))
            }
        }
    }
}

async fn start_job(node: &SharedState, context: &RequestContext, job: JobRequest) -> CommandResult {
    let started = jobs::start(node, context, job, Duration::ZERO).await;
    let Job { node, understood, .. } = started.map_err(|problem| problem.detail().to_owned())?;
    let verb = if context.dry_run { "would" } else { "has begun to" };
    Ok(format!("The node {node} {verb} {understood}. The page Recovery shows the progress"))
}

async fn cancel_job(node: &SharedState, context: &RequestContext, id: &str) -> CommandResult {
    let cancelled = jobs::cancel(node, context, (id, Reach::Cluster)).await;
    let Job { state, understood, .. } = cancelled.map_err(|problem| problem.detail().to_owned())?;
    match state {
        JobState::Running if context.dry_run => Ok(format!("This job would stop: {understood}")),
        JobState::Running => Ok("The job stops after its present step".to_owned()),
        JobState::Cancelled => Ok("The job is cancelled".to_owned()),
        _ended => Err("the job has ended already".into()),
    }
}

async fn change(
    service: &Service,
    context: &RequestContext,
    wish: MemberOperation,
    dry_run: bool,
) -> CommandResult {
    let request = MemberRequest { operation: wish, force: false, dry_run };
    let MemberChange { kind, name, failures_tolerated_before, failures_tolerated_after, .. } =
        service.change_members(context, &request).await?;
    Ok(format!(
        "{name} {} {}; failures tolerated: {failures_tolerated_before} before, \
         {failures_tolerated_after} after",
        if dry_run { "would be" } else { "was" },
        kind.as_str()
    ))
}
