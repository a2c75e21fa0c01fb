//! Acquiring a lock: join its queue, wait for the turn, and leave again if the caller gives up.
//!
//! Several calls with one lease are one acquisition, and may run at several nodes, one of which may
//! wake up late. Two rules keep such a call from freeing a lock that another has granted:
//!
//! - A call grants, or deletes the key, only if it was the last to write the key. A repetition
//!   therefore writes it again.
//! - A call deletes the key only if it has created it, or has seen it wait after its own write.

use std::{convert::Infallible, future::pending, sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_kv::{
    KeyRange, Operand, Operation, OperationOutcome, Origin, Put, RangeQuery, Refusal, Txn, lock_key,
};
use mainstay_world::{Instant, planted, sleep};
use tokio::sync::oneshot;

use super::{StoredState, equals, next_step, step};
use crate::{
    context::{Priority, RequestContext},
    error::{Denied, ServiceError},
    lock::{
        LockError, LockGrant, LockLease, LockRequest,
        shared::{SharedQueue, Signal},
    },
    response::Consistency,
    service::Service,
};

/// For how long the place of an abandoned call is tried to be given up, and the pause between two
/// attempts. After that it ends with its lease.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(60 * 60);
const LEAVE_PAUSE: Duration = Duration::from_millis(500);

/// The number of renewals of a new lease during its time to live.
const RENEWALS_PER_TTL: u64 = 3;

/// The place of one call in a queue.
struct Ticket {
    shared: Arc<SharedQueue>,
    /// What the caller gets when its turn has come.
    grant: LockGrant,
    /// The revision of the call's last write of the key.
    written: u64,
    /// Whether the queue was empty when the call joined it.
    was_first: bool,
    /// Whether no other call can have granted the lock before that write.
    may_leave: bool,
}

/// What a call finds of its key.
enum Turn {
    /// It holds, and was last written at this revision.
    Holds(u64),
    Waits(Signal),
}

impl Service {
    /// Waits for a lock without a limit, as etcd does: also behind a key without a lease. If the
    /// call fails or is dropped, the caller leaves the queue.
    ///
    /// # Errors
    /// As [`Service::put`]; [`LockError::LeaseEnded`] and [`LockError::Lost`] as soon as the
    /// caller's key is gone; [`LockError::Interrupted`] if this node cannot go on.
    pub async fn lock(
        &self,
        context: &RequestContext,
        request: LockRequest,
        lease: u64,
    ) -> Result<LockGrant, LockError> {
        let (service, context) = (self.clone(), next_step(context));
        let (mut respond, response) = oneshot::channel();
        // A task, so that a write is awaited and undone although the caller has gone.
        #[expect(clippy::disallowed_methods, reason = "a task for one request")]
        mainstay_world::spawn(async move {
            let mut ticket = match service.join(&context, request, lease).await {
                Ok(ticket) => ticket,
                Err(error) => return drop(respond.send(Err(error.into()))),
            };
            let result = tokio::select! {
                biased;
                () = respond.closed() => None,
                result = service.wait_for_turn(&context, &mut ticket, None) => result.transpose(),
            };
            let is_held = result.is_some_and(|it| it.is_ok() & respond.send(it).is_ok());
            if !is_held {
                service.leave_patiently(&context, &mut ticket).await;
            }
        });
        let ended = ServiceError::OutcomeUnknown { why: "the task of the call has ended" };
        response.await.unwrap_or(Err(ended.into()))
    }

    /// Acquires a lock within `wait`, and leaves the queue after that. If the call fails otherwise
    /// or is dropped, the caller keeps its place, for a repetition.
    ///
    /// # Errors
    /// As [`Service::lock`]; [`LockError::Held`], [`LockError::Blocked`] and
    /// [`LockError::LimitDiffers`].
    pub async fn lock_within(
        &self,
        context: &RequestContext,
        request: LockRequest,
        lease: LockLease,
        wait: Duration,
    ) -> Result<LockGrant, LockError> {
        let until = Instant::now() + wait;
        let (first, shared) = (step(context, context.deadline), self.queue(&request.name)?);
        let may_wait = !wait.is_zero() && !context.dry_run;
        // Only the store knows the lease that an earlier attempt got.
        let may_repeat = matches!(lease, LockLease::New { .. })
            && context.origin != Origin::Unnumbered
            && !context.dry_run;
        let refusal = self.read_queue(&first, &shared, |store, state| {
            let queue = &state.queue;
            if let LockLease::Given(id) = lease {
                store.has_lease(id).then_some(()).ok_or(LockError::LeaseEnded { id })?;
                if queue.contains(&lock_key::of(&request.name, request.limit, id)) {
                    return Ok(None);
                }
            }
            queue.check_waiter(u64::MAX, Some(request.limit))?;
            let goes_on = may_wait || may_repeat || queue.has_room(request.limit);
            Ok((!goes_on).then(|| StoredState::of(store, queue)))
        });
        if let Some(found) = refusal.await?.value {
            return Err(LockError::Held(Box::new(found.complete(first.deadline).await?)));
        }
        let (id, renewed_ttl_ms) = match lease {
            LockLease::Given(id) => (id, None),
            LockLease::New { ttl_ms } => {
                let (id, ttl_ms) = self.lease_grant(context, 0, ttl_ms).await?.outcome;
                (id, Some(ttl_ms))
            }
        };
        let mut ticket = self.join(&first, request, id).await?;
        if context.dry_run {
            return Ok(LockGrant { token: 0, ..ticket.grant });
        }
        let granted = tokio::select! {
            biased;
            granted = self.wait_for_turn(&first, &mut ticket, Some(until)) => granted?,
            never = self.renew(&first, id, renewed_ttl_ms) => match never {},
        };
        let last = next_step(context);
        if let Some(grant) = granted {
            // The holder counts the time to live from now, and knew of no lease before.
            if renewed_ttl_ms.is_some() && !ticket.was_first {
                self.lease_keep_alive(last, id).await.map_err(interrupted)?;
            }
            return Ok(grant);
        }
        let has_left = self.leave(&last, &mut ticket).await.map_err(interrupted)?;
        if has_left && renewed_ttl_ms.is_some() && !may_repeat {
            let _expires_otherwise = self.lease_revoke(&last, id).await;
        }
        let read =
            self.read_queue(&last, &shared, |store, it| Ok(StoredState::of(store, &it.queue)));
        Err(LockError::Held(Box::new(read.await?.value.complete(last.deadline).await?)))
    }

    /// Writes the caller's key: a new one at the end of the queue, or the one that it has.
    async fn join(
        &self,
        context: &RequestContext,
        LockRequest { name, limit, value }: LockRequest,
        lease: u64,
    ) -> Result<Ticket, ServiceError> {
        let (shared, key) = (self.queue(&name)?, lock_key::of(&name, limit, lease));
        let own = KeyRange::key(key.clone());
        let put = |value: Option<Bytes>| {
            Operation::Put(Put {
                key: key.clone(),
                value,
                lease: Some(lease),
                want_previous: false,
            })
        };
        let compares = vec![equals(shared.range.clone(), Operand::Version(0))];
        let is_empty = Operation::Txn(Txn { compares, success: Vec::new(), failure: Vec::new() });
        let read_own = RangeQuery { keys_only: true, ..RangeQuery::new(own.clone()) };
        let txn = Txn {
            compares: vec![equals(own, Operand::CreateRevision(0))],
            success: vec![put(Some(value.clone().unwrap_or_default())), is_empty],
            failure: vec![put(value), Operation::Range(read_own)],
        };
        let mut result = self.txn(context, Consistency::Linearizable, txn).await?;
        let revision = result.revision;
        let (token, was_first) = match result.outcome.operations.pop() {
            Some(OperationOutcome::Txn(is_empty)) => (revision, is_empty.succeeded),
            Some(OperationOutcome::Range(own)) => {
                (own.pairs.first().map_or(0, |pair| pair.create_revision), false)
            }
            _ => (0, false),
        };
        Ok(Ticket {
            shared,
            grant: LockGrant { key, token, lease, joined_revision: revision, revision },
            written: revision,
            was_first,
            may_leave: result.outcome.succeeded,
        })
    }

    /// Returns the grant when the key holds; `None` if it still waits at `until`.
    async fn wait_for_turn(
        &self,
        context: &RequestContext,
        ticket: &mut Ticket,
        until: Option<Instant>,
    ) -> Result<Option<LockGrant>, LockError> {
        while !ticket.was_first {
            let context = next_step(context);
            match self.look(&context, ticket).await.map_err(after_joining)? {
                Turn::Holds(written) if written == ticket.written => break,
                Turn::Holds(_by_another_call) => {
                    self.rewrite(&context, ticket).await.map_err(after_joining)?;
                    break;
                }
                Turn::Waits(_) if until.is_some_and(|it| it <= Instant::now()) => return Ok(None),
                Turn::Waits(signal) => {
                    let waited = self.wait_in(&context, &ticket.shared, signal, until);
                    waited.await.map_err(interrupted)?;
                }
            }
        }
        Ok(Some(ticket.grant.clone()))
    }

    /// Reads whether the key exists and whether it holds, in one state of the store.
    async fn look(&self, context: &RequestContext, ticket: &mut Ticket) -> Result<Turn, LockError> {
        let LockGrant { token, lease, .. } = ticket.grant;
        let read = self.read_queue(context, &ticket.shared, |store, state| {
            let Some(written) = state.queue.entry(token).map(|entry| entry.mod_revision) else {
                planted!(self.buggify(), GrantWithoutKey, return Ok(Turn::Holds(ticket.written)));
                store.has_lease(lease).then_some(()).ok_or(LockError::LeaseEnded { id: lease })?;
                return Err(LockError::Lost { token });
            };
            let holds = state.queue.holds(token);
            Ok(if holds { Turn::Holds(written) } else { Turn::Waits(state.turn_of(token)) })
        });
        let read = read.await?;
        ticket.grant.revision = read.revision;
        ticket.may_leave |= matches!(read.value, Turn::Waits(_));
        Ok(read.value)
    }

    /// Writes the key again as it is, so that no other call deletes it any more.
    async fn rewrite(
        &self,
        context: &RequestContext,
        ticket: &mut Ticket,
    ) -> Result<(), LockError> {
        let LockGrant { key, token, .. } = ticket.grant.clone();
        let is_own =
            equals(KeyRange::key(key.clone()), Operand::CreateRevision(token.cast_signed()));
        let put = Put { key, value: None, lease: Some(ticket.grant.lease), want_previous: false };
        let txn =
            Txn { compares: vec![is_own], success: vec![Operation::Put(put)], failure: Vec::new() };
        ticket.may_leave = false;
        let result = self.txn(context, Consistency::Linearizable, txn).await?;
        (ticket.written, ticket.grant.revision) = (result.revision, result.revision);
        if result.outcome.succeeded { Ok(()) } else { Err(LockError::Lost { token }) }
    }

    /// Deletes the key unless another call may have granted the lock; returns whether it did.
    async fn leave(
        &self,
        context: &RequestContext,
        ticket: &mut Ticket,
    ) -> Result<bool, ServiceError> {
        let context = context.with_priority(Priority::Urgent);
        if !ticket.may_leave
            && let Err(LockError::Service(error)) = self.look(&context, ticket).await
        {
            return Err(error);
        }
        let mut is_own =
            ticket.may_leave.then_some(Operand::ModRevision(ticket.written.cast_signed()));
        planted!(
            self.buggify(),
            LeaveWithoutOwnership,
            is_own = Some(Operand::CreateRevision(ticket.grant.token.cast_signed()))
        );
        let Some(is_own) = is_own else { return Ok(false) };
        Ok(self.delete_if(&context, ticket.grant.key.clone(), is_own).await?.is_some())
    }

    /// As [`Self::leave`], through an outage: the key would block the lock while its lease lives.
    async fn leave_patiently(&self, context: &RequestContext, ticket: &mut Ticket) {
        let until = Instant::now() + LEAVE_TIMEOUT;
        while let Err(error) = self.leave(&next_step(context), ticket).await {
            let is_cut_off = error == Denied::CutOff.into();
            if matches!(error, ServiceError::Denied(_)) && !is_cut_off || Instant::now() >= until {
                return;
            }
            sleep(LEAVE_PAUSE).await;
        }
    }

    /// Renews the lease `id` if it has `ttl_ms`, for ever. The wait notices if it ends.
    async fn renew(&self, context: &RequestContext, id: u64, ttl_ms: Option<u64>) -> Infallible {
        let Some(ttl_ms) = ttl_ms else { return pending().await };
        loop {
            sleep(Duration::from_millis(ttl_ms.div_ceil(RENEWALS_PER_TTL))).await;
            let context = RequestContext { priority: Priority::Urgent, ..next_step(context) };
            let _repeated_soon = self.lease_keep_alive(context, id).await;
        }
    }
}

/// The error of a caller that may be in the queue.
fn interrupted(error: ServiceError) -> LockError {
    match error {
        ServiceError::Refused(Refusal::LeaseNotFound { id }) => LockError::LeaseEnded { id },
        other => LockError::Interrupted(other),
    }
}

fn after_joining(error: LockError) -> LockError {
    match error {
        LockError::Service(error) => interrupted(error),
        other => other,
    }
}
