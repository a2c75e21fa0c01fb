//! The lease that a node grants for a caller, and renews until the caller learns of it.
//!
//! Without an idempotency key, only the running call knows this lease. If its node dies or its site
//! closes, nobody can revoke the lease, and its key blocks the lock. So it starts with a short time
//! to live, and gets the requested one only together with the lock.

use std::time::Duration;

use mainstay_kv::{LEASE_TTL_MS_MAX, Refusal};
use mainstay_world::{Instant, planted, sleep, sleep_until};

use crate::{context::RequestContext, error::ServiceError, operations::Service};

/// The time to live of a lease that nobody else knows.
const SHORT_TTL_MS: u64 = 5_000;

/// The number of renewals during the time to live.
const RENEWALS_PER_TTL: u64 = 3;

/// A lease that the call has renewed within this time is not renewed again for the grant.
const RECENT_RENEWAL_AGE_MAX: Duration = Duration::from_millis(100);

/// The pause after a renewal that has failed.
const FAILURE_PAUSE: Duration = Duration::from_millis(250);

/// A lease that this node has granted on behalf of a caller that waits for a lock.
pub(super) struct NewLease {
    service: Service,
    pub(super) id: u64,
    ttl_ms: u64,
    /// The requested time to live, if the lease has started with a shorter one.
    extended_ttl_ms: Option<u64>,
    /// When the last successful renewal began; `None` if an earlier copy of the request granted the
    /// lease, so that its remaining time is unknown.
    renewed_at: Option<Instant>,
}

impl NewLease {
    /// Grants a lease for a caller that wants a time to live of `wanted_ms`. If the caller could
    /// not find the lease again after a failure, it starts with a short time to live, so that it
    /// does not block the lock for long; [`Self::prepare_for_caller`] extends it.
    pub(super) async fn grant(
        service: &Service,
        context: &RequestContext,
        wanted_ms: u64,
    ) -> Result<Self, ServiceError> {
        // A request without an idempotency key or session number cannot find its lease again.
        let mut begins_short = context.has_unrepeatable_effect()
            // A time to live above the maximum is passed on unchanged, for the store to reject.
            && (SHORT_TTL_MS + 1..=LEASE_TTL_MS_MAX).contains(&wanted_ms);
        planted!(service.buggify(), LongUnknownLease, begins_short = false);
        let first_ms = if begins_short { SHORT_TTL_MS } else { wanted_ms };
        let began = Instant::now();
        // The id 0 asks for a new lease id to be chosen.
        let granted = service.lease_grant(context, 0, first_ms).await?;
        let (id, ttl_ms) = granted.outcome;
        // If the store replayed an earlier call's grant, the lease's remaining time is unknown.
        let mut renewed_at = (!granted.repeated).then_some(began);
        planted!(service.buggify(), GrantOnSpentLease, renewed_at = Some(began));
        Ok(Self {
            service: service.clone(),
            id,
            ttl_ms,
            extended_ttl_ms: begins_short.then_some(wanted_ms),
            renewed_at,
        })
    }

    /// Whether an earlier copy of the request granted the lease, and this call has not renewed it
    /// yet.
    pub(super) const fn is_repeated(&self) -> bool {
        self.renewed_at.is_none()
    }

    /// Renews the lease periodically. Returns only with an error: the lease has ended, or one
    /// renewal has kept failing for the grace period.
    pub(super) async fn keep_alive(&mut self, context: &RequestContext) -> ServiceError {
        let interval = Duration::from_millis(self.ttl_ms.div_ceil(RENEWALS_PER_TTL));
        loop {
            if let Some(renewed_at) = self.renewed_at {
                sleep_until(renewed_at + interval).await;
            }
            let began = Instant::now();
            while let Err(error) = self.renew(context).await {
                if is_lease_gone(&error) || began.elapsed() >= self.service.wait_grace() {
                    return error;
                }
                sleep(FAILURE_PAUSE).await;
            }
        }
    }

    /// Extends or renews the lease just before the caller gets the lock, so that the caller has the
    /// whole time to live that it asked for. Returns that time in milliseconds.
    pub(super) async fn prepare_for_caller(
        &mut self,
        context: &RequestContext,
    ) -> Result<u64, ServiceError> {
        // This is set if the lease was granted with a shorter time to live than the caller wants.
        if let Some(ttl_ms) = self.extended_ttl_ms {
            let context = self.service.next_step(context);
            return Ok(self.service.lease_extend(&context, self.id, ttl_ms).await?.outcome);
        }
        if self.renewed_at.is_none_or(|renewed_at| renewed_at.elapsed() > RECENT_RENEWAL_AGE_MAX) {
            self.renew(context).await?;
        }
        Ok(self.ttl_ms)
    }

    /// Revokes the lease, which deletes the caller's key. A lease that has already ended is no
    /// error.
    pub(super) async fn revoke(&self, context: &RequestContext) -> Result<(), ServiceError> {
        match self.service.lease_revoke(context, self.id).await {
            Err(error) if !is_lease_gone(&error) => Err(error),
            _ => Ok(()),
        }
    }

    /// Renews the lease once, and notes when.
    async fn renew(&mut self, context: &RequestContext) -> Result<(), ServiceError> {
        let began = Instant::now();
        self.service.lease_keep_alive(self.service.next_step(context), self.id).await?;
        self.renewed_at = Some(began);
        Ok(())
    }
}

/// Whether the error says that the lease is gone.
pub(super) const fn is_lease_gone(error: &ServiceError) -> bool {
    matches!(
        error,
        ServiceError::Refused(Refusal::LeaseNotFound { .. })
            | ServiceError::RefusedBefore(Refusal::LeaseNotFound { .. })
    )
}
