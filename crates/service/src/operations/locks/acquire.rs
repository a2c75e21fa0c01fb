//! Acquiring a lock: get a lease, join the queue, wait for the turn, and clean up without a grant.
//!
//! When a call fails or its caller disconnects, the fate of its key depends on who can find it:
//!
//! | the call has | its key in the queue |
//! |---|---|
//! | an idempotency key, or a lease of the caller | stays for a retry, until the lease ends |
//! | neither | ends, with its lease |
//! | a lease of the caller, and no time limit (etcd's semantics) | is deleted, as in etcd |
//!
//! The store joins once for each [`Attempt`], and repeats that outcome. So a retry learns the token
//! of its attempt, and continues it only if that token is still in the queue.

use std::{future::pending, time::Duration};

use mainstay_kv::{SiteRole, lock_key};
use mainstay_world::{Instant, planted, sleep};
use tokio::sync::oneshot;

use super::{
    StoredState,
    attempt::Attempt,
    new_lease::{NewLease, is_lease_gone},
    place::{Place, after_joining},
    step_context,
};
use crate::{
    context::RequestContext,
    error::{Denied, ServiceError},
    operations::{
        Service,
        locks::request::{LockError, LockGrant, LockLease, LockRequest},
    },
};

/// How long the node tries to delete the key of an abandoned call, and the pause between two tries.
/// After that the key ends with its lease.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(60 * 60);
const LEAVE_PAUSE: Duration = Duration::from_millis(500);

/// How long an error response waits for the revocation of the lease, beyond the usual time of a
/// write. A node that shuts down waits for responses, but not for the clean-up after them.
const REVOKE_TIMEOUT: Duration = Duration::from_secs(1);

/// How often a call tries again after other copies of its request have begun a newer attempt.
const NEWER_ATTEMPTS_MAX: u32 = 5;

/// One call for a lock, and what it has got so far.
struct Acquisition {
    service: Service,
    context: RequestContext,
    request: LockRequest,
    /// When the call stops waiting; `None` if it waits for ever, as in etcd.
    until: Option<Instant>,
    new_lease: Option<NewLease>,
    place: Option<Place>,
}

impl Service {
    /// Acquires a lock: joins its queue, and waits for the caller's turn. If that has not come
    /// after [`LockRequest::wait`], the caller leaves the queue.
    ///
    /// # Errors
    /// As [`Service::put`]; [`LockError::LeaseEnded`] and [`LockError::Lost`] as soon as the
    /// caller's key is gone; [`LockError::Interrupted`] and [`LockError::Abandoned`] if this node
    /// cannot go on. With a wait also [`LockError::Held`], [`LockError::Blocked`],
    /// [`LockError::LimitDiffers`], [`LockError::Superseded`] and [`LockError::AcquisitionEnded`].
    pub async fn lock(
        &self,
        context: &RequestContext,
        request: LockRequest,
    ) -> Result<LockGrant, LockError> {
        let context = match request.wait {
            Some(_wait) => context.clone(),
            // Without a time limit, the caller's deadline covers the whole wait. That is too long
            // for a single read or write, so the first ones get a shorter deadline.
            None => step_context(context, self.step_deadline()),
        };
        let service = self.clone();
        let until = request.wait.map(|wait| Instant::now() + wait);
        let call = Acquisition { service, context, request, until, new_lease: None, place: None };
        let (respond, response) = oneshot::channel();
        // The task outlives a caller that disconnects, so it can finish a write and undo it.
        #[expect(clippy::disallowed_methods, reason = "a task for one request")]
        mainstay_world::spawn(call.run(respond));
        let ended = ServiceError::OutcomeUnknown { why: "the task of the call has ended" };
        response.await.unwrap_or(Err(ended.into()))
    }
}

impl Acquisition {
    /// Joins the queue, waits for the lock, and sends the result to `respond`. Unless the caller
    /// has received the lock, it then cleans up what the call has left in the queue.
    async fn run(mut self, mut respond: oneshot::Sender<Result<LockGrant, LockError>>) {
        let began = Instant::now();
        // `None` if the caller has disconnected.
        let result = match self.join().await {
            Ok(()) => tokio::select! {
                biased;
                () = respond.closed() => None,
                result = self.wait_or_leave() => Some(result),
            },
            Err(error) => Some(Err(error)),
        };
        let result = match result {
            // No retry could find the lease that this call has created, and its key would block the
            // lock. So the call tries to revoke it before it reports the error.
            Some(Err(error)) if self.has_private_lease() => Some(Err(self.abandon(error).await)),
            other => other,
        };
        self.service.0.lock_waits.record(result.as_ref(), began.elapsed());
        let is_granted = matches!(result, Some(Ok(_)));
        let is_delivered = result.is_some_and(|result| respond.send(result).is_ok());
        if !(is_granted && is_delivered) {
            self.clean_up().await;
        }
    }

    /// Gets a lease and puts the caller's key into the lock's queue.
    ///
    /// All retries of a request with an idempotency key or a session number share one [`Attempt`]:
    /// one lease and one position in the queue. A new attempt begins only when the previous one has
    /// left the queue without the lock. If the attempt that this call joins is already over, the
    /// call moves on to the newer one, and fails if there is none.
    async fn join(&mut self) -> Result<(), LockError> {
        let mut attempt = Attempt::current(&self.service, &self.context, &self.request);
        // The early check is skipped for a call without a time limit, which always queues as in
        // etcd, and for a retryable request, which may be in the queue already.
        if self.until.is_some() && attempt.is_none() {
            self.check_queue().await?;
        }
        for _round in 0..NEWER_ATTEMPTS_MAX {
            match self.join_as(attempt).await {
                Err(LockError::AcquisitionEnded) => {}
                joined => return joined,
            }
            // The attempt is over, and this node may not have applied the write that ended it yet.
            self.service.catch_up(&self.service.next_step(&self.context)).await?;
            let newest = Attempt::current(&self.service, &self.context, &self.request);
            if newest == attempt {
                return Err(LockError::AcquisitionEnded);
            }
            attempt = newest;
        }
        // Other copies of this request keep beginning newer attempts, so this call yields to them.
        Err(LockError::Superseded)
    }

    /// Grants a lease if the caller has none, and writes the caller's key into the lock's queue. An
    /// `attempt` supplies the idempotency keys for both writes, so that a retry gets the lease and
    /// the key of the earlier call instead of new ones. If those no longer exist, the result is
    /// [`LockError::AcquisitionEnded`].
    async fn join_as(&mut self, mut attempt: Option<Attempt>) -> Result<(), LockError> {
        let Self { service, context, request, .. } = self;
        let lease = match request.lease {
            LockLease::Given(id) => id,
            LockLease::New { ttl_ms } => {
                let mut granting = step_context(context, context.deadline);
                if let Some(attempt) = attempt {
                    granting.origin = attempt.lease_origin(&context.origin);
                }
                self.new_lease.insert(NewLease::grant(service, &granting, ttl_ms).await?).id
            }
        };
        planted!(service.buggify(), JoinIgnoresIdempotencyKey, attempt = None);
        // "Repeated" means that the store replayed the outcome of an earlier call's write.
        let is_lease_repeated = self.new_lease.as_ref().is_some_and(NewLease::is_repeated);
        let place = match Place::join(service, context, request, lease, attempt).await {
            Err(LockError::Service(error)) if is_lease_repeated && is_lease_gone(&error) => {
                return Err(LockError::AcquisitionEnded);
            }
            joined => self.place.insert(joined?),
        };
        if !place.grant.is_repeated {
            return Ok(());
        }
        // The store only replayed the earlier outcome, so the key may since have been changed or
        // deleted. Writing it again restores the value and proves that the key still exists.
        let rewritten = place.rewrite(&service.next_step(context), request.value.clone()).await;
        rewritten.map_err(|error| match after_joining(error) {
            LockError::Lost { .. } | LockError::LeaseEnded { .. } => LockError::AcquisitionEnded,
            other => other,
        })
    }

    /// Rejects a call that cannot get the lock, before it writes anything. The reasons are:
    ///
    /// - The caller's lease has ended.
    /// - A key without a lease blocks the queue.
    /// - The current holders use a different limit on the number of holders.
    /// - The lock is taken, and the call does not wait.
    async fn check_queue(&self) -> Result<(), LockError> {
        let LockRequest { name, limit, lease, wait, .. } = &self.request;
        let context = step_context(&self.context, self.context.deadline);
        let shared = self.service.queue(name)?;
        let may_wait = wait.is_some_and(|wait| !wait.is_zero()) && !context.dry_run;
        let held_by_others = self.service.read_queue(&context, &shared, |store, state| {
            let queue = &state.queue;
            if let LockLease::Given(id) = *lease {
                if !store.has_lease(id) {
                    return Err(LockError::LeaseEnded { id });
                }
                // A caller that is in the queue already continues there.
                if queue.contains(&lock_key::of(name.bytes(), *limit, id)) {
                    return Ok(None);
                }
            }
            // A new key would be behind all others, as if it had the highest token.
            queue.check_waiter(u64::MAX, Some(*limit))?;
            if may_wait || queue.has_room(*limit) {
                return Ok(None);
            }
            Ok(Some(StoredState::of(store, queue)))
        });
        match held_by_others.await?.value {
            Some(state) => Err(state.into_held_error(context.deadline).await),
            None => Ok(()),
        }
    }

    /// Waits for the lock. If the time runs out or waiting is pointless, the call leaves the queue
    /// and returns why; after a timeout, the error names the current holders.
    async fn wait_or_leave(&mut self) -> Result<LockGrant, LockError> {
        let rejection = match self.wait_for_grant().await.map_err(after_joining) {
            Ok(Some(grant)) => return Ok(grant),
            // The time has run out.
            Ok(None) => None,
            Err(error @ (LockError::Blocked { .. } | LockError::LimitDiffers { .. })) => {
                Some(error)
            }
            Err(error) => return Err(error),
        };
        let context = self.service.next_step(&self.context);
        let has_left = self.leave(&context).await.map_err(after_joining)?;
        // Another copy of this request has taken the key over, and may still get the lock.
        if !has_left {
            return Err(LockError::Superseded);
        }
        if let Some(rejection) = rejection {
            return Err(rejection);
        }
        let shared = self.service.queue(&self.request.name)?;
        let read = self
            .service
            .read_queue(&context, &shared, |store, state| Ok(StoredState::of(store, &state.queue)));
        Err(read.await?.value.into_held_error(context.deadline).await)
    }

    /// Waits until the caller's key holds the lock. If this call has created the lease, it renews
    /// that lease meanwhile, and gives it its full time to live before returning. Returns `None` if
    /// the key is still waiting when the call's time limit expires.
    async fn wait_for_grant(&mut self) -> Result<Option<LockGrant>, LockError> {
        let Self { context, until, new_lease, place, .. } = self;
        let place = place.as_mut().expect("a call waits only after it has joined the queue");
        // A dry run has written no key, so it has nothing to wait for and no fencing token.
        if context.dry_run {
            return Ok(Some(LockGrant { token: 0, ..place.grant.clone() }));
        }
        // A key that joined an empty queue holds the lock, so the read of the queue can be skipped.
        // The exception is a native API call (one with a time limit) that brought its own lease:
        // its response includes the lease's remaining time, which only that read provides.
        let needs_remaining_ttl = new_lease.is_none() && until.is_some();
        if !place.was_first || needs_remaining_ttl {
            let renewing = async {
                let Some(lease) = new_lease else { return pending().await };
                lease.keep_alive(context).await
            };
            let holds = tokio::select! {
                biased;
                holds = place.wait_for_turn(context, *until) => holds?,
                error = renewing => return Err(error.into()),
            };
            if !holds {
                return Ok(None);
            }
        }
        if let Some(lease) = new_lease {
            place.grant.ttl_ms = lease.prepare_for_caller(context).await?;
        }
        Ok(Some(place.grant.clone()))
    }

    /// Whether this node has granted a lease that the caller could not find again, because the
    /// request has no idempotency key or session number to retry with.
    fn has_private_lease(&self) -> bool {
        self.new_lease.is_some() && self.context.has_unrepeatable_effect()
    }

    /// Takes the caller out of the queue: revokes a lease that only this call knows, and otherwise
    /// deletes just the key. Returns false if another copy of the request has taken the key over.
    async fn leave(&mut self, context: &RequestContext) -> Result<bool, ServiceError> {
        if self.has_private_lease()
            && let Some(lease) = &self.new_lease
        {
            lease.revoke(context).await?;
            self.new_lease = None;
            self.place = None;
        }
        match &mut self.place {
            Some(place) => place.leave(context).await,
            None => Ok(true),
        }
    }

    /// Tries once to revoke the lease that this failed call has created, and returns the error for
    /// the caller. Only this call knows that lease, so a retry cannot resume its wait in the queue.
    /// Errors that suggest such a retry therefore become [`LockError::Abandoned`].
    async fn abandon(&mut self, error: LockError) -> LockError {
        let deadline = Instant::now() + self.service.log().commit_time() + REVOKE_TIMEOUT;
        let context = RequestContext { deadline, ..self.service.next_step(&self.context) };
        let has_left = self.leave(&context).await.is_ok();
        match error {
            LockError::Interrupted(cause)
            | LockError::Service(cause @ ServiceError::OutcomeUnknown { .. }) => {
                LockError::Abandoned { cause, has_left }
            }
            other => other,
        }
    }

    /// Removes the key of a call whose caller did not get the lock. The key would block the lock,
    /// so this keeps trying through an outage, until [`LEAVE_TIMEOUT`] or until the failure is
    /// permanent.
    async fn clean_up(&mut self) {
        // The key is removed if no retry could find its lease, or if the call has no time limit and
        // so behaves as in etcd. Otherwise it stays, so that a retry keeps its position in the
        // queue.
        let has_etcd_semantics = self.until.is_none();
        if !self.has_private_lease() && !has_etcd_semantics {
            return;
        }
        let until = Instant::now() + LEAVE_TIMEOUT;
        while let Err(error) = self.leave(&self.service.next_step(&self.context)).await {
            // A node that is cut off from its cluster cannot check permissions. That denial is
            // temporary, unlike the others.
            let is_cut_off = error == Denied::CutOff.into();
            let is_denied = matches!(error, ServiceError::Denied(_)) && !is_cut_off;
            let is_standby = self.service.replica().site().role == SiteRole::Standby;
            if is_denied || is_standby || Instant::now() >= until {
                return;
            }
            sleep(LEAVE_PAUSE).await;
        }
    }
}
