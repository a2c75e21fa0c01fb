//! The administrative commands of the console: what each would do, and doing it.
//!
//! They call the service with the context of the browser's request, so permissions and the audit log
//! apply as in the API. None is forced, and none has a further effect when a form is sent twice.

use std::error::Error;

use mainstay_api::SettingsChange;
use mainstay_consensus::{MemberChange, MemberOperation, MemberRequest};
use mainstay_http::Problem;
use mainstay_monitoring::MemberNames;
use mainstay_service::{Authorized, RequestContext, Service};
use serde::Deserialize;

/// A sentence about the effect, or the reason for a refusal.
type CommandResult = Result<String, Box<dyn Error + Send + Sync>>;

/// A command; members are given by id, because a replacement has the name of its predecessor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Command {
    Leader(u64),
    Promote(u64),
    Remove(u64),
    Compact(u64),
    ReadOnly(bool),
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
        ];
        let mut named = named.into_iter().flatten();
        match (named.next(), named.next()) {
            (command, None) => Ok(command),
            _ => Err(Problem::bad_request("bad_parameter", "name one command; nothing was done")),
        }
    }
}

impl Command {
    /// The arguments of `mainstay` that do the same.
    pub(super) fn words(self) -> String {
        match self {
            Self::Leader(id) => format!("leader transfer {id}"),
            Self::Promote(id) => format!("member promote {id}"),
            Self::Remove(id) => format!("member remove {id}"),
            Self::Compact(revision) => format!("compact {revision}"),
            Self::ReadOnly(on) => format!("read-only {}", if on { "on" } else { "off" }),
        }
    }

    /// Says what the command would do, and changes nothing.
    pub(super) async fn dry_run(
        self,
        service: &Service,
        authorized: &Authorized<'_>,
        context: &RequestContext,
    ) -> CommandResult {
        match self {
            Self::Leader(id) => {
                let status = authorized.consensus().status();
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
        service: &Service,
        authorized: &Authorized<'_>,
        context: &RequestContext,
    ) -> CommandResult {
        match self {
            Self::Leader(id) => {
                let done = service.transfer_leadership(context, Some(id)).await?;
                let name =
                    MemberNames::of(&authorized.consensus().status()).display_name(done.leader);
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
