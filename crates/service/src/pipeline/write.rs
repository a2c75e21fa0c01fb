//! The way of a write: authorize, admit, validate, propose, and record in the audit log.

use std::sync::{Arc, atomic::Ordering};

use mainstay_consensus::{ProposeOptions, ReadOnlyReason, RequestRejection, frees_space};
use mainstay_kv::{
    AuthRefusal, Command, LoadedValues, Operation, Origin, Outcome, Proposal, RangeEnd, Refusal,
    Settings, Store, auth::SEVERAL_USERS,
};
use mainstay_world::Instant;

use crate::{
    admission::AdmissionRequest,
    audit,
    auth::{authorizer::Caller, rules::Access},
    context::{Priority, RequestContext},
    error::{Denied, ServiceError},
    pipeline::{
        Pipeline,
        command::{TypedCommand, cost},
        sampler::WriteSample,
    },
    request_id::{RequestId, has_changed_store, has_effect},
    response::WriteResult,
    store_reader::values::read_with_values,
};

/// How often a write is checked and proposed again because the permissions have changed.
pub(super) const ATTEMPTS_MAX: u32 = 10;

/// The outcome may have come from another node, so one that does not fit is no reason to panic.
pub(super) const MISMATCHED_OUTCOME: ServiceError =
    ServiceError::OutcomeUnknown { why: "the leader returned the outcome of another command" };

impl Pipeline {
    /// Runs a write, and returns its output once it is applied.
    ///
    /// Not an `async fn`, whose future would have room for the command three times.
    pub(crate) fn write<T>(
        &self,
        context: &RequestContext,
        TypedCommand { operation, command, output }: TypedCommand<T>,
    ) -> impl Future<Output = Result<WriteResult<T>, ServiceError>> {
        let mut sample = self.sampler.sample(context).filter(|_| !context.dry_run);
        let unlock = self.is_unlock(&command).then(|| context.with_priority(Priority::Urgent));
        let (principal, origin, trace_id) =
            (String::new(), context.origin.clone(), context.trace_id);
        let mut proposal = Proposal { principal, auth_revision: 0, origin, trace_id, command };
        async move {
            let context = unlock.as_deref().unwrap_or(context);
            let written = if context.origin == Origin::Unnumbered || context.has_own_origin() {
                self.write_checked(context, operation, &mut proposal, sample.as_mut()).await
            } else {
                // Boxed: rare, and it keeps the futures of writes small.
                Box::pin(self.change_once(context, operation, &mut proposal, sample.as_mut())).await
            };
            let written = written
                .inspect(|written| {
                    self.record_allowed(operation, context, Some((&proposal.command, written)))
                })
                .map_err(|error| self.record_error(operation, context, error));
            if let Some(sample) = &sample {
                self.sampler.finish(sample, operation, written.is_err());
            }
            written?.filter_map(output).ok_or(MISMATCHED_OUTCOME)
        }
    }

    /// Runs a write of etcd's API that has an idempotency key. Only the same command with that key is
    /// a retry, and a retry of a command that has changed nothing runs again: its client may be
    /// waiting for a compare to succeed.
    async fn change_once(
        &self,
        context: &RequestContext,
        operation: &'static str,
        proposal: &mut Proposal,
        mut sample: Option<&mut WriteSample>,
    ) -> Result<WriteResult<Outcome>, ServiceError> {
        let id = RequestId::of(&context.origin, &proposal.command);
        let principal = self.authorizer.principal(&context.identity);
        let next_number = |store: &Store| match id.writes(store, &principal).next_back() {
            Some((number, last)) if has_changed_store(last) => number,
            Some((number, _without_effect)) => number + 1,
            None => 0,
        };
        let mut number = self.replica.read(next_number);
        for _attempt in 0..ATTEMPTS_MAX {
            proposal.origin = id.origin(number);
            match self.write_checked(context, operation, proposal, sample.take()).await {
                Ok(written) if written.repeated && !has_effect(&written.outcome) => {}
                Err(ServiceError::RefusedBefore(_)) => {}
                written => return written,
            }
            // This node had not applied the earlier attempts yet.
            self.authorizer.catch_up(context).await?;
            number = self.replica.read(next_number).max(number + 1);
        }
        Err(ServiceError::OutcomeUnknown { why: "other copies of the request kept overtaking it" })
    }

    /// Admits and proposes a command for which `caller` is authorized already. If it `is_shared`
    /// with other users, it is refused after any revocation, not only after one of the caller's.
    pub(super) async fn write_as<T>(
        &self,
        caller: &Caller,
        is_shared: bool,
        context: &RequestContext,
        TypedCommand { command, output, .. }: TypedCommand<T>,
    ) -> Result<WriteResult<T>, ServiceError> {
        let (account, cost) = (self.accounts.of_connection(context), cost(&command));
        let request =
            AdmissionRequest::new(context, (Some(caller), &account), Access::Run(&command), cost);
        let mut permit = self.admission.permit(cost, Arc::clone(&account));
        self.admission.admit(&request, &mut permit).await?;
        let handling = ProposeOptions { is_urgent: permit.is_urgent, stopwatch: None };
        let (mut principal, auth_revision) = self.authorizer.signature(caller);
        if is_shared {
            SEVERAL_USERS.clone_into(&mut principal);
        }
        let (origin, trace_id) = (context.origin.clone(), context.trace_id);
        let proposal = Proposal { principal, auth_revision, origin, trace_id, command };
        let user = if is_shared { SEVERAL_USERS } else { caller.user() };
        let written = self.propose(&proposal, user, &handling, context.deadline).await?;
        written.filter_map(output).ok_or(MISMATCHED_OUTCOME)
    }

    /// Proposes with the auth revision of the check. If the user loses a right before the entry is
    /// applied, it is refused, and checked and proposed again.
    async fn write_checked(
        &self,
        context: &RequestContext,
        operation: &'static str,
        proposal: &mut Proposal,
        sample: Option<&mut WriteSample>,
    ) -> Result<WriteResult<Outcome>, ServiceError> {
        let command = &proposal.command;
        // Before the checks whose refusals come from the store.
        self.replica.check_store()?;
        let (mut permit, stopwatch) = {
            let admitted = self.admit(context, Access::Run(command), cost(command)).await;
            let was_throttled = admitted.as_ref().is_ok_and(|permit| permit.was_throttled);
            let stopwatch = sample.map(|sample| sample.admitted(was_throttled));
            (admitted?, stopwatch)
        };
        let _turn = if Self::may_be_costly(command, permit.caller.as_ref()) {
            // Boxed, like the other rare steps.
            Box::pin(self.check_cost(context, proposal, &mut permit)).await?
        } else {
            None
        };
        if context.dry_run {
            // Boxed: rare, and it keeps the futures of writes small.
            return Box::pin(self.dry_run(context, command)).await;
        }
        if self.log.is_alone_with_cold_values() {
            Box::pin(self.replica.check_values(command)).await?;
        }
        let handling = ProposeOptions { is_urgent: permit.is_urgent, stopwatch };
        for _attempt in 0..ATTEMPTS_MAX {
            let caller = match permit.caller.take() {
                Some(caller) => caller,
                None => self.authorizer.authorize(context, Access::Run(&proposal.command)).await?,
            };
            (proposal.principal, proposal.auth_revision) = self.authorizer.signature(&caller);
            let mut unaudited =
                Unaudited { pipeline: self, operation, context, command: Some(&proposal.command) };
            let written = self.propose(proposal, caller.user(), &handling, context.deadline).await;
            unaudited
                .command
                .take_if(|_command| !matches!(written, Err(ServiceError::OutcomeUnknown { .. })));
            drop(unaudited);
            match written {
                Err(error) if error.is_outdated() => self.authorizer.catch_up(context).await?,
                // Routes that once ignored the client's key must not fail because of it.
                Err(ServiceError::Refused(Refusal::IdempotencyTableFull { .. }))
                    if RequestId::has_derived(&proposal.origin) =>
                {
                    proposal.origin = Origin::Unnumbered;
                }
                written => return written,
            }
        }
        Err(Denied::Outdated.into())
    }

    /// Checks a command against the newest state, and proposes nothing.
    async fn dry_run(
        &self,
        context: &RequestContext,
        command: &Command,
    ) -> Result<WriteResult<Outcome>, ServiceError> {
        let Self { log, replica, cluster, .. } = self;
        replica.check_store()?;
        let closed = (!cluster.site_takes_writes()).then_some(ReadOnlyReason::DisasterRecovery);
        match closed.or_else(|| log.read_only_reason()) {
            Some(ReadOnlyReason::DiskReserve) if frees_space(command) => {}
            Some(reason) => return Err(RequestRejection::ReadOnly { reason }.into()),
            None => {}
        }
        log.read_index(context.deadline).await?;
        // The outcome shows data, and only now is every earlier revocation known.
        self.authorizer.authorize(context, Access::Run(command)).await?;
        let attempt = |store: &Store, loaded: &LoadedValues| {
            Ok((store.dry_run_with(command, loaded)?, store.revision(), store.sequence()))
        };
        let (outcome, revision, sequence) =
            read_with_values(replica, &self.in_flight, context.deadline, attempt).await?;
        Ok(WriteResult { outcome: outcome?, revision, sequence, repeated: false })
    }

    async fn propose(
        &self,
        proposal: &Proposal,
        user: &str,
        handling: &ProposeOptions,
        deadline: Instant,
    ) -> Result<WriteResult<Outcome>, ServiceError> {
        // Refusing invalid input here avoids a log entry. `apply` checks again with the settings in
        // force then.
        let format = {
            let mut settings = self.replica.settings();
            // No write is applied under an older format, also if the store is empty or has one now.
            let format_min = self.cluster.versions().write_format_min;
            if settings.format < format_min {
                Arc::make_mut(&mut settings).format = format_min;
            }
            check(proposal, &settings)?;
            settings.format
        };
        let applied = self.log.propose_as(proposal, handling, deadline).await?;
        self.acknowledged.fetch_max(applied.revision, Ordering::Relaxed);
        let outcome = match applied.result {
            Err(refusal @ Refusal::Auth(AuthRefusal::RevisionChanged)) => {
                self.authorizer.note_outdated(user, format);
                return Err(refusal.into());
            }
            Err(refusal) if applied.repeated => return Err(ServiceError::RefusedBefore(refusal)),
            outcome => outcome?,
        };
        Ok(WriteResult {
            outcome,
            revision: applied.revision,
            sequence: applied.sequence,
            repeated: applied.repeated,
        })
    }

    /// Whether the command deletes one key that has a lease, which is how client libraries release
    /// a lock or resign a leadership, and how a waiter that was refused leaves the queue.
    fn is_unlock(&self, command: &Command) -> bool {
        let delete = match command {
            Command::Delete(delete) => delete,
            Command::Txn(txn) => match (&txn.compares[..], &txn.success[..], &txn.failure[..]) {
                ([only], [Operation::Delete(delete)], []) if only.range == delete.range => delete,
                _ => return false,
            },
            _ => return false,
        };
        delete.range.end == RangeEnd::Single && {
            let found = self.replica.read(|store| store.range_of_keys(delete.range.clone(), 0));
            found.is_ok_and(|found| found.pairs.iter().any(|pair| pair.lease != 0))
        }
    }
}

/// A proposed write. Unless its `command` is taken out, it goes to the audit log when this is
/// dropped: a client must not be able to hide a write by leaving before the response.
struct Unaudited<'a> {
    pipeline: &'a Pipeline,
    operation: &'static str,
    context: &'a RequestContext,
    command: Option<&'a Command>,
}

impl Drop for Unaudited<'_> {
    fn drop(&mut self) {
        if let Some(command) = self.command {
            let user = || self.pipeline.authorizer.user_name(&self.context.identity);
            audit::unknown(self.operation, user, self.context, command);
        }
    }
}

/// Refuses what `apply` would refuse in the present state.
fn check(proposal: &Proposal, settings: &Settings) -> Result<(), Refusal> {
    // A write with a number or a key may repeat one that was applied before.
    let is_new = proposal.origin == Origin::Unnumbered;
    if settings.read_only && is_new && proposal.command.is_held_back() {
        return Err(Refusal::ReadOnly);
    }
    proposal.command.check(settings)
}
