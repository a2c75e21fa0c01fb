//! Acquiring a lock: get a lease, join the queue, wait for the turn, and clean up without a grant.
//!
//! What becomes of the place of a call that fails, or whose caller goes, depends on who can find it:
//!
//! | the call has | the place |
//! |---|---|
//! | an idempotency key, or a lease of the caller | stays for a repetition, until the lease ends |
//! | neither | ends, with its lease |
//! | a lease of the caller, and etcd's way to wait | is deleted, as in etcd |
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
    new_lease::{NewLease, has_ended},
    place::{Place, after_joining},
    step,
};
use crate::{
    context::RequestContext,
    error::{Denied, ServiceError},
    lock::{LockError, LockGrant, LockLease, LockRequest},
    service::Service,
};

/// For how long the place of an abandoned call is tried to be given up, and the pause between two
/// attempts. After that it ends with its lease.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(60 * 60);
const LEAVE_PAUSE: Duration = Duration::from_millis(500);

/// How much longer than a write usually takes an error waits for the end of the caller's lease. A
/// node that stops waits for responses, and for nothing that follows them.
const REVOKE_TIMEOUT: Duration = Duration::from_secs(1);

/// How often a call finds that other copies of its request have begun a newer attempt.
const NEWER_ATTEMPTS_MAX: u32 = 5;

/// One call for a lock, and what it has got so far.
struct Acquisition {
    service: Service,
    context: RequestContext,
    request: LockRequest,
    /// The end of the wait.
    until: Option<Instant>,
    new_lease: Option<NewLease>,
    place: Option<Place>,
}

impl Service {
    /// Waits for a lock, and leaves its queue after [`LockRequest::wait`].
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
            // The deadline is that of the whole wait.
            None => step(context, self.step_deadline()),
        };
        let (service, until) = (self.clone(), request.wait.map(|wait| Instant::now() + wait));
        let call = Acquisition { service, context, request, until, new_lease: None, place: None };
        let (respond, response) = oneshot::channel();
        // A task, so that a write is awaited and undone although the caller has gone.
        #[expect(clippy::disallowed_methods, reason = "a task for one request")]
        mainstay_world::spawn(call.run(respond));
        let ended = ServiceError::OutcomeUnknown { why: "the task of the call has ended" };
        response.await.unwrap_or(Err(ended.into()))
    }
}

impl Acquisition {
    async fn run(mut self, mut respond: oneshot::Sender<Result<LockGrant, LockError>>) {
        let began = Instant::now();
        let result = match self.join().await {
            Ok(()) => tokio::select! {
                biased;
                () = respond.closed() => None,
                result = self.wait() => Some(result),
            },
            Err(error) => Some(Err(error)),
        };
        let result = match result {
            Some(Err(error)) if self.has_unknown_lease() => Some(Err(self.end_with(error).await)),
            other => other,
        };
        self.service.0.lock_waits.record(result.as_ref(), began.elapsed());
        let is_granted = matches!(result, Some(Ok(_)));
        let is_delivered = result.is_some_and(|result| respond.send(result).is_ok());
        if !(is_granted && is_delivered) {
            self.clean_up().await;
        }
    }

    /// Gets the lease and the place.
    async fn join(&mut self) -> Result<(), LockError> {
        let mut attempt = Attempt::current(&self.service, &self.context, &self.request);
        // A retry cannot be refused without a write, because it may have a place already.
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
            if std::mem::replace(&mut attempt, newest) == newest {
                return Err(LockError::AcquisitionEnded);
            }
        }
        Err(LockError::Superseded)
    }

    async fn join_as(&mut self, mut attempt: Option<Attempt>) -> Result<(), LockError> {
        let Self { service, context, request, .. } = self;
        let lease = match request.lease {
            LockLease::Given(id) => id,
            LockLease::New { ttl_ms } => {
                let mut granting = step(context, context.deadline);
                if let Some(attempt) = attempt {
                    granting.origin = attempt.of_lease(&context.origin);
                }
                self.new_lease.insert(NewLease::grant(service, &granting, ttl_ms).await?).id
            }
        };
        planted!(service.buggify(), JoinIgnoresIdempotencyKey, attempt = None);
        let is_lease_repeated = self.new_lease.as_ref().is_some_and(NewLease::is_repeated);
        let place = match Place::join(service, context, request, lease, attempt).await {
            Err(LockError::Service(error)) if is_lease_repeated && has_ended(&error) => {
                return Err(LockError::AcquisitionEnded);
            }
            joined => self.place.insert(joined?),
        };
        if !place.grant.is_repeated {
            return Ok(());
        }
        // The client may have sent another value in between, and now wants this one again.
        let rewritten = place.rewrite(&service.next_step(context), request.value.clone()).await;
        rewritten.map_err(|error| match after_joining(error) {
            LockError::Lost { .. } | LockError::LeaseEnded { .. } => LockError::AcquisitionEnded,
            other => other,
        })
    }

    /// Refuses without a write a call that would not get the lock.
    async fn check_queue(&self) -> Result<(), LockError> {
        let LockRequest { name, limit, lease, wait, .. } = &self.request;
        let (context, shared) =
            (step(&self.context, self.context.deadline), self.service.queue(name)?);
        let may_wait = *wait > Some(Duration::ZERO) && !context.dry_run;
        let refusal = self.service.read_queue(&context, &shared, |store, state| {
            let queue = &state.queue;
            if let LockLease::Given(id) = *lease {
                store.has_lease(id).then_some(()).ok_or(LockError::LeaseEnded { id })?;
                if queue.contains(&lock_key::of(name.bytes(), *limit, id)) {
                    return Ok(None);
                }
            }
            queue.check_waiter(u64::MAX, Some(*limit))?;
            Ok((!may_wait && !queue.has_room(*limit)).then(|| StoredState::of(store, queue)))
        });
        match refusal.await?.value {
            Some(found) => Err(found.refusal(context.deadline).await),
            None => Ok(()),
        }
    }

    /// Waits for the turn. A call that is refused has left the queue.
    async fn wait(&mut self) -> Result<LockGrant, LockError> {
        let refusal = match self.grant().await.map_err(after_joining) {
            Ok(Some(grant)) => return Ok(grant),
            Ok(None) => None,
            Err(it @ (LockError::Blocked { .. } | LockError::LimitDiffers { .. })) => Some(it),
            Err(error) => return Err(error),
        };
        let context = self.service.next_step(&self.context);
        if !self.leave(&context).await.map_err(after_joining)? {
            return Err(LockError::Superseded);
        }
        if let Some(refusal) = refusal {
            return Err(refusal);
        }
        let shared = self.service.queue(&self.request.name)?;
        let read = self
            .service
            .read_queue(&context, &shared, |store, state| Ok(StoredState::of(store, &state.queue)));
        Err(read.await?.value.refusal(context.deadline).await)
    }

    /// The grant; `None` if the key still waits at the end.
    async fn grant(&mut self) -> Result<Option<LockGrant>, LockError> {
        let Self { context, until, new_lease, place: Some(place), .. } = self else {
            return Ok(None);
        };
        if context.dry_run {
            return Ok(Some(LockGrant { token: 0, ..place.grant.clone() }));
        }
        // Only a read tells how long a lease of the caller has left, which etcd's clients do not ask.
        if !place.was_first || new_lease.is_none() && until.is_some() {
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
            place.grant.ttl_ms = lease.hand_over(context).await?;
        }
        Ok(Some(place.grant.clone()))
    }

    /// Whether the call has a lease that its caller has no way to find.
    fn has_unknown_lease(&self) -> bool {
        self.new_lease.is_some() && self.context.has_unrepeatable_effect()
    }

    /// Takes the caller out of the queue; returns false if another call has its place.
    async fn leave(&mut self, context: &RequestContext) -> Result<bool, ServiceError> {
        if let Some(lease) = self.new_lease.as_ref().filter(|_lease| self.has_unknown_lease()) {
            lease.revoke(context).await?;
            (self.new_lease, self.place) = (None, None);
        }
        match &mut self.place {
            Some(place) => place.leave(context).await,
            None => Ok(true),
        }
    }

    /// Tries once to end the unknown lease of a call that has failed, and says so in its error.
    async fn end_with(&mut self, error: LockError) -> LockError {
        let deadline = Instant::now() + self.service.consensus().commit_time() + REVOKE_TIMEOUT;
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

    /// Ends a place that no repetition is to find, also through an outage: it would block the lock.
    async fn clean_up(&mut self) {
        if !self.has_unknown_lease() && self.until.is_some() {
            return;
        }
        let until = Instant::now() + LEAVE_TIMEOUT;
        while let Err(error) = self.leave(&self.service.next_step(&self.context)).await {
            let is_cut_off = error == Denied::CutOff.into();
            let is_denied = matches!(error, ServiceError::Denied(_)) && !is_cut_off;
            let is_standby = self.service.consensus().site().role == SiteRole::Standby;
            if is_denied || is_standby || Instant::now() >= until {
                return;
            }
            sleep(LEAVE_PAUSE).await;
        }
    }
}
