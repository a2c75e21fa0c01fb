//! The steps of every write: permission, admission, validation, proposal, answer.

pub(crate) mod keep_alive;
pub(crate) mod load_sampler;
pub(crate) mod read;

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use mainstay_consensus::{Consensus, Handling, NotTaken, ReadOnlyReason, relieves};
use mainstay_kv::{
    Command, Import, Operation, Origin, Outcome, Proposal, RangeEnd, RangeQuery, Refusal, Settings,
};
use mainstay_world::History;

use crate::{
    admission::{
        AdmissionController, AdmissionPermit, AdmissionRequest, cost::RequestCost, limits::InFlight,
    },
    audit::{self, refusals::RefusalLog},
    auth::{
        authorizer::{Authorizer, Caller},
        rules::{Access, Denied},
    },
    context::{Priority, RequestContext},
    error::DoorError,
    read::fallback::StaleFallback,
    response::Written,
    write::sampler::{WriteSample, WriteSampler},
};

/// How often a write is checked and proposed again because the permissions have changed.
const ATTEMPTS_MAX: u32 = 10;

/// Runs writes; shared by the service and the batching of keep-alives.
pub(crate) struct Pipeline {
    pub(crate) authorizer: Arc<Authorizer>,
    pub(crate) consensus: Consensus,
    pub(crate) in_flight: Arc<InFlight>,
    pub(crate) admission: AdmissionController,
    pub(crate) sampler: WriteSampler,
    pub(crate) fallback: StaleFallback,
    pub(crate) history: Arc<dyn History>,
    pub(crate) audit: RefusalLog,
    /// The highest revision in the response to a write.
    pub(crate) acknowledged: AtomicU64,
}

impl Pipeline {
    /// See [`Door::enter`](crate::Door::enter).
    pub(crate) async fn enter(
        &self,
        context: &RequestContext,
        access: Access<'_>,
        cost: RequestCost,
    ) -> Result<AdmissionPermit<'_>, DoorError> {
        let caller = match cost {
            RequestCost::Write { .. } => Some(self.authorizer.authorize(context, access).await?),
            RequestCost::Local | RequestCost::Read => {
                self.authorizer.authorize_now(context, access).ok()
            }
        };
        let request = AdmissionRequest::new(context, caller.as_ref(), access, cost);
        let mut permit = self.admission.permit(&request);
        self.admission.admit(&request, &mut permit).await?;
        permit.caller = caller;
        Ok(permit)
    }

    /// Checks the permissions for `command`, proposes it, and returns its outcome once it is applied.
    ///
    /// Not an `async fn`, whose future would have room for the command three times.
    pub(crate) fn write(
        &self,
        operation: &'static str,
        context: &RequestContext,
        command: Command,
    ) -> impl Future<Output = Result<Written<Outcome>, DoorError>> {
        let mut sample = self.sampler.sample(context).filter(|_| !context.dry_run);
        let unlock = self.is_unlock(&command).then(|| context.with_priority(Priority::Urgent));
        let (principal, origin, trace_id) =
            (String::new(), context.origin.clone(), context.trace_id);
        let mut proposal = Proposal { principal, auth_revision: 0, origin, trace_id, command };
        async move {
            let context = unlock.as_deref().unwrap_or(context);
            let written = self.write_checked(context, &mut proposal, sample.as_mut()).await;
            match &written {
                Ok(_outcome) => self.allowed(operation, context, Some(&proposal.command)),
                Err(_refused) => self.note(operation, context, &written),
            }
            if let Some(sample) = &sample {
                self.sampler.finish(sample, operation, written.is_err());
            }
            written
        }
    }

    /// Whether the command deletes one key that has a lease, which is how client libraries release
    /// a lock or resign an office, and how a waiter that was refused leaves the queue.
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
            let query = RangeQuery { keys_only: true, ..RangeQuery::new(delete.range.clone()) };
            let found = self.consensus.read(|store| store.range(&query));
            found.is_ok_and(|found| found.pairs.iter().any(|pair| pair.lease != 0))
        }
    }

    /// Writes a line to the audit log about a request that was carried out.
    pub(crate) fn allowed(
        &self,
        operation: &'static str,
        context: &RequestContext,
        command: Option<&Command>,
    ) {
        let user = || self.authorizer.user_name(&context.identity);
        audit::allowed(operation, user, context, command);
    }

    /// Proposes with the auth revision of the check. If the permissions change before the entry is
    /// applied, it is refused, and checked and proposed again.
    async fn write_checked(
        &self,
        context: &RequestContext,
        proposal: &mut Proposal,
        sample: Option<&mut WriteSample>,
    ) -> Result<Written<Outcome>, DoorError> {
        let command = &proposal.command;
        let (mut permit, stopwatch) = {
            let entered = self.enter(context, Access::Run(command), cost(command)).await;
            let was_throttled = entered.as_ref().is_ok_and(|permit| permit.was_throttled);
            let stopwatch = sample.map(|sample| sample.admitted(was_throttled));
            (entered?, stopwatch)
        };
        if context.dry_run {
            // Boxed: rare, and it keeps the futures of writes small.
            return Box::pin(self.dry_run(context, command)).await;
        }
        let handling = Handling { is_urgent: permit.is_urgent, stopwatch };
        for _attempt in 0..ATTEMPTS_MAX {
            let caller = match permit.caller.take() {
                Some(caller) => caller,
                None => self.authorizer.authorize(context, Access::Run(&proposal.command)).await?,
            };
            (proposal.principal, proposal.auth_revision) = self.authorizer.signature(&caller);
            match self.propose(proposal, &handling, context.deadline).await {
                Err(error) if error.is_outdated() => self.authorizer.catch_up(context).await?,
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
    ) -> Result<Written<Outcome>, DoorError> {
        let consensus = &self.consensus;
        let closed = (!consensus.is_site_open()).then_some(ReadOnlyReason::DisasterRecovery);
        match closed.or_else(|| consensus.read_only_reason()) {
            Some(ReadOnlyReason::DiskReserve) if relieves(command) => {}
            Some(reason) => return Err(NotTaken::ReadOnly { reason }.into()),
            None => {}
        }
        consensus.read_index(context.deadline).await?;
        // The outcome shows data, and only now is every earlier revocation known.
        self.authorizer.authorize(context, Access::Run(command)).await?;
        consensus.read(|store| {
            let (revision, sequence) = (store.revision(), store.sequence());
            Ok(Written { outcome: store.dry_run(command)?, revision, sequence, repeated: false })
        })
    }

    /// Proposes a command that was checked for `caller`.
    pub(crate) async fn write_as(
        &self,
        caller: &Caller,
        context: &RequestContext,
        command: Command,
    ) -> Result<Written<Outcome>, DoorError> {
        let request =
            AdmissionRequest::new(context, Some(caller), Access::Run(&command), cost(&command));
        let mut permit = self.admission.permit(&request);
        self.admission.admit(&request, &mut permit).await?;
        let handling = Handling { is_urgent: permit.is_urgent, stopwatch: None };
        let (principal, auth_revision) = self.authorizer.signature(caller);
        let (origin, trace_id) = (context.origin.clone(), context.trace_id);
        let proposal = Proposal { principal, auth_revision, origin, trace_id, command };
        self.propose(&proposal, &handling, context.deadline).await
    }

    /// Records a refused write.
    pub(crate) fn note<T>(
        &self,
        operation: &'static str,
        context: &RequestContext,
        written: &Result<T, DoorError>,
    ) {
        if let Err(error) = written
            && !matches!(error, DoorError::OutcomeUnknown { .. })
        {
            self.refused(operation, context, error);
        }
    }

    async fn propose(
        &self,
        proposal: &Proposal,
        handling: &Handling,
        deadline: mainstay_world::Instant,
    ) -> Result<Written<Outcome>, DoorError> {
        // Refusing invalid input here avoids a log entry. `apply` checks again with the settings in
        // force then.
        check(proposal, &self.consensus.settings())?;
        let applied = self.consensus.propose_as(proposal, handling, deadline).await?;
        self.acknowledged.fetch_max(applied.revision, Ordering::Relaxed);
        let outcome = match applied.result {
            Err(refusal) if applied.repeated => return Err(DoorError::RefusedBefore(refusal)),
            outcome => outcome?,
        };
        Ok(Written {
            outcome,
            revision: applied.revision,
            sequence: applied.sequence,
            repeated: applied.repeated,
        })
    }

    /// Records a refused request.
    pub(crate) fn refused(
        &self,
        operation: &'static str,
        context: &RequestContext,
        error: &dyn fmt::Display,
    ) {
        let RequestContext { identity, client, trace_id, .. } = context;
        let principal = || self.authorizer.user_name(identity);
        let history = self.history.as_ref();
        self.audit.refused(history, operation, principal, *client, *trace_id, error);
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

fn cost(command: &Command) -> RequestCost {
    RequestCost::Write { bytes: command_bytes(command), grows: !relieves(command) }
}

/// The size of the keys and values in a command.
fn command_bytes(command: &Command) -> usize {
    fn operation_bytes(operation: &Operation) -> usize {
        match operation {
            Operation::Range(query) => query.range.start.len(),
            Operation::Put(put) => put.key.len() + put.value.as_ref().map_or(0, |v| v.len()),
            Operation::Delete(delete) => delete.range.start.len(),
            Operation::Txn(txn) => txn_bytes(txn),
        }
    }
    fn txn_bytes(txn: &mainstay_kv::Txn) -> usize {
        txn.compares.iter().map(|compare| compare.range.start.len()).sum::<usize>()
            + txn.success.iter().chain(&txn.failure).map(operation_bytes).sum::<usize>()
    }
    match command {
        Command::Put(put) => put.key.len() + put.value.as_ref().map_or(0, |v| v.len()),
        Command::Txn(txn) => txn_bytes(txn),
        Command::LeaseKeepAlive { ids } => ids.len() * size_of::<u64>(),
        Command::Import(Import::Forget { keys }) => keys.iter().map(|key| key.len()).sum(),
        Command::Import(Import::Pairs { pairs, .. }) => {
            pairs.iter().map(|pair| pair.key.len() + pair.value.len()).sum()
        }
        _ => 0,
    }
}
