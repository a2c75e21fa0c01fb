//! The key of a caller in the queue of a lock: joining, waiting for its turn, and leaving.
//!
//! Several calls with one lease are one acquisition, and may run at several nodes, one of which may
//! wake up late. Two rules keep such a call from freeing a lock that another has granted:
//!
//! - A call grants, or deletes the key, only if it was the last to write the key. A repetition
//!   therefore writes it again.
//! - A call deletes the key only if it has created it, or has seen it wait after its own write.

use std::sync::Arc;

use bytes::Bytes;
use mainstay_kv::{
    KeyRange, Operand, Operation, OperationOutcome, Origin, Put, RangeQuery, Refusal, Txn, lock_key,
};
use mainstay_world::{Instant, planted};

use super::{attempt::Attempt, equals, step};
use crate::{
    context::RequestContext,
    error::ServiceError,
    lock::{
        LockError, LockGrant, LockRequest,
        shared::{SharedQueue, Signal},
    },
    response::Consistency,
    service::Service,
};

/// The place of one call in a queue.
pub(super) struct Place {
    service: Service,
    shared: Arc<SharedQueue>,
    /// What the caller gets when its turn has come.
    pub(super) grant: LockGrant,
    /// Whether the queue was empty when the call joined it.
    pub(super) was_first: bool,
    /// The revision of the call's last write of the key.
    written: u64,
    /// Whether no other call can have granted the lock before that write.
    may_leave: bool,
    /// The caller's limit, while that of the holders is still to be compared with it.
    unchecked_limit: Option<u32>,
    attempt: Option<Attempt>,
}

/// What a call finds of its key.
enum Turn {
    /// It holds, and was last written at this revision.
    Holds(u64),
    Waits(Signal),
}

impl Place {
    /// Writes the caller's key: a new one at the end of the queue, or the one that it has.
    pub(super) async fn join(
        service: &Service,
        context: &RequestContext,
        LockRequest { name, limit, value, wait, .. }: &LockRequest,
        lease: u64,
        attempt: Option<Attempt>,
    ) -> Result<Self, LockError> {
        let (shared, mut context) = (service.queue(name)?, step(context, context.deadline));
        let key = lock_key::of(name.bytes(), *limit, lease);
        if let Some(attempt) = attempt {
            context.origin = attempt.of_join(&key, value.as_deref());
        }
        let own = KeyRange::key(key.clone());
        let compares = vec![equals(shared.range.clone(), Operand::Version(0))];
        let is_empty = Operation::Txn(Txn { compares, success: Vec::new(), failure: Vec::new() });
        let read_own = RangeQuery { keys_only: true, ..RangeQuery::new(own.clone()) };
        let txn = Txn {
            compares: vec![equals(own, Operand::CreateRevision(0))],
            success: vec![put(&key, Some(value.clone().unwrap_or_default()), lease), is_empty],
            failure: vec![put(&key, value.clone(), lease), Operation::Range(read_own)],
        };
        let mut result = service.txn(&context, Consistency::Linearizable, txn).await?;
        let revision = result.revision;
        let (token, was_empty) = match result.outcome.operations.pop() {
            Some(OperationOutcome::Txn(is_empty)) => (revision, is_empty.succeeded),
            Some(OperationOutcome::Range(own)) => {
                (own.pairs.first().map_or(0, |pair| pair.create_revision), false)
            }
            _ => (0, false),
        };
        let has_created = result.outcome.succeeded && !result.repeated;
        Ok(Self {
            service: service.clone(),
            shared,
            grant: LockGrant {
                key,
                token,
                lease,
                ttl_ms: 0,
                is_repeated: result.repeated,
                joined_revision: revision,
                revision,
            },
            was_first: was_empty && has_created,
            written: revision,
            may_leave: has_created,
            unchecked_limit: (has_created && wait.is_some()).then_some(*limit),
            attempt,
        })
    }

    /// Returns whether the key holds; false if it still waits at `until`.
    pub(super) async fn wait_for_turn(
        &mut self,
        context: &RequestContext,
        until: Option<Instant>,
    ) -> Result<bool, LockError> {
        loop {
            let context = self.service.next_step(context);
            match self.look(&context).await? {
                Turn::Holds(written) if written == self.written => return Ok(true),
                Turn::Holds(_by_another_call) => {
                    return self.rewrite(&context, None).await.map(|()| true);
                }
                Turn::Waits(_) if until.is_some_and(|it| it <= Instant::now()) => return Ok(false),
                Turn::Waits(signal) => {
                    self.service.wait_in(&context, &self.shared, signal, until).await?;
                }
            }
        }
    }

    /// Reads whether the key exists and whether it holds, in one state of the store.
    async fn look(&mut self, context: &RequestContext) -> Result<Turn, LockError> {
        let (LockGrant { token, lease, .. }, limit) = (self.grant.clone(), self.unchecked_limit);
        let read = self.service.read_queue(context, &self.shared, |store, state| {
            let ttl_ms = store.lease_remaining_ms(lease);
            let Some(written) = state.queue.entry(token).map(|entry| entry.mod_revision) else {
                planted!(
                    self.service.buggify(),
                    GrantWithoutKey,
                    return Ok((Turn::Holds(self.written), ttl_ms))
                );
                ttl_ms.ok_or(LockError::LeaseEnded { id: lease })?;
                return Err(LockError::Lost { token });
            };
            if limit.is_some() {
                state.queue.check_waiter(token, limit)?;
            }
            let holds = state.queue.holds(token);
            Ok((
                if holds { Turn::Holds(written) } else { Turn::Waits(state.turn_of(token)) },
                ttl_ms,
            ))
        });
        let read = read.await?;
        let (turn, ttl_ms) = read.value;
        (self.grant.revision, self.grant.ttl_ms) = (read.revision, ttl_ms.unwrap_or_default());
        self.unchecked_limit = None;
        self.may_leave |= matches!(turn, Turn::Waits(_));
        Ok(turn)
    }

    /// Writes the key again, so that no other call deletes it any more. Without a `value`, the key
    /// keeps the one that it has.
    pub(super) async fn rewrite(
        &mut self,
        context: &RequestContext,
        value: Option<Bytes>,
    ) -> Result<(), LockError> {
        let LockGrant { key, token, lease, .. } = self.grant.clone();
        let is_own =
            equals(KeyRange::key(key.clone()), Operand::CreateRevision(token.cast_signed()));
        let txn = Txn {
            compares: vec![is_own],
            success: vec![put(&key, value, lease)],
            failure: Vec::new(),
        };
        self.may_leave = false;
        let result = self.service.txn(context, Consistency::Linearizable, txn).await?;
        (self.written, self.grant.revision) = (result.revision, result.revision);
        if result.outcome.succeeded { Ok(()) } else { Err(LockError::Lost { token }) }
    }

    /// Deletes the key unless another call may grant the lock, or has; returns whether it did.
    pub(super) async fn leave(&mut self, context: &RequestContext) -> Result<bool, ServiceError> {
        if !self.may_leave
            && let Err(LockError::Service(error)) = self.look(context).await
        {
            return Err(error);
        }
        let mut is_own = self.may_leave.then_some(Operand::ModRevision(self.written.cast_signed()));
        planted!(
            self.service.buggify(),
            LeaveWithoutOwnership,
            is_own = Some(Operand::CreateRevision(self.grant.token.cast_signed()))
        );
        let Some(is_own) = is_own else { return Ok(false) };
        let origin =
            self.attempt.map_or(Origin::Unnumbered, |attempt| attempt.of_leave(self.written));
        let context = RequestContext { origin, ..context.clone() };
        let left = self.service.delete_if(&context, self.grant.key.clone(), is_own).await?;
        Ok(left.outcome.succeeded)
    }
}

/// The error of a call that may have a place.
pub(super) fn after_joining(error: impl Into<LockError>) -> LockError {
    match error.into() {
        LockError::Service(ServiceError::Refused(Refusal::LeaseNotFound { id })) => {
            LockError::LeaseEnded { id }
        }
        LockError::Service(error) => LockError::Interrupted(error),
        other => other,
    }
}

fn put(key: &Bytes, value: Option<Bytes>, lease: u64) -> Operation {
    Operation::Put(Put { key: key.clone(), value, lease: Some(lease), want_previous: false })
}
