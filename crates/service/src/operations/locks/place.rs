//! The key of a caller in the queue of a lock: joining, waiting for its turn, and leaving.
//!
//! Several calls with the same lease are one acquisition, and share one key. They may run at
//! several nodes, and one of them may wake up late. Two rules keep such a call from freeing a lock
//! that another call has granted:
//!
//! - A call grants the lock, or deletes the key, only if it was the last to write the key. A retry
//!   therefore writes the key again.
//! - A call deletes the key only if it has created it, or has seen it wait after its own write.

use std::sync::Arc;

use bytes::Bytes;
use mainstay_kv::{
    KeyRange, Operand, Operation, OperationOutcome, Origin, Put, RangeQuery, Refusal, Txn, lock_key,
};
use mainstay_world::{Instant, planted};

use super::{attempt::Attempt, equals, step_context};
use crate::{
    context::RequestContext,
    error::ServiceError,
    operations::{
        Service,
        locks::{
            queue::Entry,
            request::{LockError, LockGrant, LockRequest},
            shared::{SharedQueue, Signal},
        },
    },
    response::Consistency,
};

/// One call's key in the queue of a lock.
pub(super) struct Place {
    service: Service,
    shared: Arc<SharedQueue>,
    /// What the caller gets when its turn has come.
    pub(super) grant: LockGrant,
    /// Whether the queue was empty when the call joined it.
    pub(super) was_first: bool,
    /// The revision of the call's last write of the key.
    last_write_revision: u64,
    /// Whether the call may delete the key: no other call can have granted the lock before that
    /// write.
    may_leave: bool,
    /// The caller's limit, while that of the holders is still to be compared with it.
    unchecked_limit: Option<u32>,
    attempt: Option<Attempt>,
}

/// Whether a call's key holds the lock.
enum Turn {
    Holds {
        mod_revision: u64,
    },
    /// The signal fires when the key holds or is gone.
    Waits(Signal),
}

impl Place {
    /// Joins the lock's queue by writing the caller's key under `lease`. A new key goes to the end
    /// of the queue. A key that exists already keeps its position and its token.
    pub(super) async fn join(
        service: &Service,
        context: &RequestContext,
        LockRequest { name, limit, value, wait, .. }: &LockRequest,
        lease: u64,
        attempt: Option<Attempt>,
    ) -> Result<Self, LockError> {
        let shared = service.queue(name)?;
        let key = lock_key::of(name.bytes(), *limit, lease);
        let mut context = step_context(context, context.deadline);
        if let Some(attempt) = attempt {
            context.origin = attempt.join_origin(&key, value.as_deref());
        }
        let txn = join_txn(&shared.range, &key, value.clone(), lease);
        let mut result = service.txn(&context, Consistency::Linearizable, txn).await?;
        let revision = result.revision;
        let last_outcome = result.outcome.operations.pop();
        let token = match &last_outcome {
            Some(OperationOutcome::Txn(_key_is_new)) => revision,
            Some(OperationOutcome::Range(existing)) => {
                existing.pairs.first().map_or(0, |pair| pair.create_revision)
            }
            _ => 0,
        };
        let was_empty = matches!(last_outcome, Some(OperationOutcome::Txn(test)) if test.succeeded);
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
            last_write_revision: revision,
            may_leave: has_created,
            unchecked_limit: (has_created && wait.is_some()).then_some(*limit),
            attempt,
        })
    }

    /// Waits until the key holds the lock, and returns true. Returns false if it still waits at the
    /// time `until`.
    pub(super) async fn wait_for_turn(
        &mut self,
        context: &RequestContext,
        until: Option<Instant>,
    ) -> Result<bool, LockError> {
        loop {
            let context = self.service.next_step(context);
            match self.read_turn(&context).await? {
                Turn::Holds { mod_revision } => {
                    // Retries of a request share the key, and its last writer may delete it. If
                    // that is another call, this one takes the key over before it reports success.
                    if mod_revision != self.last_write_revision {
                        self.rewrite(&context, None).await?;
                    }
                    return Ok(true);
                }
                Turn::Waits(signal) => {
                    if until.is_some_and(|until| until <= Instant::now()) {
                        return Ok(false);
                    }
                    self.service.wait_for_signal(&context, &self.shared, signal, until).await?;
                }
            }
        }
    }

    /// Finds out with one linearizable read whether the caller's key holds the lock or waits, and
    /// updates the revision and the remaining lease time that the caller will be told. Fails if the
    /// key is gone. The first read of a new key can also fail because waiting is pointless.
    async fn read_turn(&mut self, context: &RequestContext) -> Result<Turn, LockError> {
        let LockGrant { token, lease, .. } = self.grant;
        let read = self.service.read_queue(context, &self.shared, |store, state| {
            let ttl_ms = store.lease_remaining_ms(lease);
            let Some(&Entry { mod_revision, .. }) = state.queue.entry(token) else {
                planted!(
                    self.service.buggify(),
                    GrantWithoutKey,
                    return Ok((Turn::Holds { mod_revision: self.last_write_revision }, ttl_ms))
                );
                // The key is gone: either its lease has ended, or somebody has deleted it.
                return Err(match ttl_ms {
                    None => LockError::LeaseEnded { id: lease },
                    Some(_) => LockError::Lost { token },
                });
            };
            // Checked once for a new key of a call with a time limit: no key without a lease may be
            // ahead of it, and the caller's limit on holders must match that of the current
            // holders.
            if self.unchecked_limit.is_some() {
                state.queue.check_waiter(token, self.unchecked_limit)?;
            }
            if state.queue.holds(token) {
                return Ok((Turn::Holds { mod_revision }, ttl_ms));
            }
            Ok((Turn::Waits(state.turn_of(token)), ttl_ms))
        });
        let read = read.await?;
        let (turn, ttl_ms) = read.value;
        self.grant.revision = read.revision;
        self.grant.ttl_ms = ttl_ms.unwrap_or_default();
        self.unchecked_limit = None;
        // A key that still waits has never held the lock. So no retry of this request has told the
        // client that it holds, and this call may safely delete the key.
        self.may_leave |= matches!(turn, Turn::Waits(_));
        Ok(turn)
    }

    /// Writes the key again to become its last writer, so that no other copy of the request deletes
    /// it. Without a `value`, the key keeps its current one. Fails if the key is gone.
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
        // Another copy may have told the client that it holds the lock before this write. So this
        // call must not delete the key until it has seen the key waiting again.
        self.may_leave = false;
        let result = self.service.txn(context, Consistency::Linearizable, txn).await?;
        self.last_write_revision = result.revision;
        self.grant.revision = result.revision;
        if result.outcome.succeeded { Ok(()) } else { Err(LockError::Lost { token }) }
    }

    /// Leaves the lock's queue by deleting the caller's key, and returns whether it did.
    ///
    /// Retries of one request share the key, and may run concurrently at several nodes. The key
    /// stays if another of them may have told the client that it holds the lock, or has written the
    /// key since this call did.
    pub(super) async fn leave(&mut self, context: &RequestContext) -> Result<bool, ServiceError> {
        // `may_leave` means that no retry can have given the client the lock before this call's
        // last write. `read_turn` is called to set it, which it does if the key still waits.
        if !self.may_leave
            && let Err(LockError::Service(error)) = self.read_turn(context).await
        {
            return Err(error);
        }
        let is_last_writer = Operand::ModRevision(self.last_write_revision.cast_signed());
        let mut condition = self.may_leave.then_some(is_last_writer);
        planted!(
            self.service.buggify(),
            LeaveWithoutOwnership,
            condition = Some(Operand::CreateRevision(self.grant.token.cast_signed()))
        );
        let Some(condition) = condition else { return Ok(false) };
        // The deletion gets an idempotency key. The store's record of it tells a later retry that
        // this attempt left without the lock, so that the retry may join the queue again.
        let origin = match self.attempt {
            Some(attempt) => attempt.leave_origin(self.last_write_revision),
            None => Origin::Unnumbered,
        };
        let context = RequestContext { origin, ..context.clone() };
        let deleted = self.service.delete_if(&context, self.grant.key.clone(), condition).await?;
        Ok(deleted.outcome.succeeded)
    }
}

/// Translates an error that occurred after the call joined the queue. A general failure becomes
/// [`LockError::Interrupted`], which tells the client that its key may still be queued. A missing
/// lease becomes [`LockError::LeaseEnded`].
pub(super) fn after_joining(error: impl Into<LockError>) -> LockError {
    match error.into() {
        LockError::Service(ServiceError::Refused(Refusal::LeaseNotFound { id })) => {
            LockError::LeaseEnded { id }
        }
        LockError::Service(error) => LockError::Interrupted(error),
        other => other,
    }
}

/// The transaction that joins a lock's queue, the key range `queue`, by writing the caller's `key`
/// under `lease`. Its last outcome tells the caller where it stands:
///
/// - For a new key, it is a nested transaction that succeeds if the queue was empty before.
/// - For an existing key, it is a read of that key, whose create revision is its position.
///
/// Without a `value`, a new key is empty and an existing key keeps its value.
fn join_txn(queue: &KeyRange, key: &Bytes, value: Option<Bytes>, lease: u64) -> Txn {
    let own_key = KeyRange::key(key.clone());
    // As in etcd, a version or create revision of 0 means that no such key exists, and nested
    // comparisons see the state before the transaction's writes.
    let compares = vec![equals(queue.clone(), Operand::Version(0))];
    let is_empty = Operation::Txn(Txn { compares, success: Vec::new(), failure: Vec::new() });
    let read_key = RangeQuery { keys_only: true, ..RangeQuery::new(own_key.clone()) };
    Txn {
        compares: vec![equals(own_key, Operand::CreateRevision(0))],
        success: vec![put(key, Some(value.clone().unwrap_or_default()), lease), is_empty],
        failure: vec![put(key, value, lease), Operation::Range(read_key)],
    }
}

/// The operation that writes `key` under `lease`. Without a `value`, the key keeps its current one.
fn put(key: &Bytes, value: Option<Bytes>, lease: u64) -> Operation {
    Operation::Put(Put { key: key.clone(), value, lease: Some(lease), want_previous: false })
}
