//! The lease that a node grants for a caller, and renews until the caller learns of it.
//!
//! Without an idempotency key, nobody but the call knows this lease. If its node dies or its site
//! closes, nobody can revoke it either. So it gets a short time to live, and the one that was asked
//! for only with the lock.

use std::time::Duration;

use mainstay_kv::{LEASE_TTL_MS_MAX, LOCK_RETRY_FORMAT, Refusal};
use mainstay_world::{Instant, planted, sleep, sleep_until};

use crate::{context::RequestContext, error::ServiceError, service::Service};

/// The time to live of a lease that nobody else knows.
const UNKNOWN_TTL_MS: u64 = 5_000;

/// The number of renewals during the time to live.
const RENEWALS_PER_TTL: u64 = 3;

/// A lease that the call has renewed within this time is not renewed again for the grant.
const FRESH_MAX: Duration = Duration::from_millis(100);

/// The pause after a renewal that has failed.
const FAILURE_PAUSE: Duration = Duration::from_millis(250);

pub(super) struct NewLease {
    service: Service,
    pub(super) id: u64,
    ttl_ms: u64,
    /// The time to live that it gets with the lock, if that is another one.
    extended_ttl_ms: Option<u64>,
    /// A moment before its last renewal; `None` if an earlier call has granted it.
    renewed_at: Option<Instant>,
}

impl NewLease {
    pub(super) async fn grant(
        service: &Service,
        context: &RequestContext,
        wanted_ms: u64,
    ) -> Result<Self, ServiceError> {
        let mut begins_short = context.has_unrepeatable_effect()
            && (UNKNOWN_TTL_MS + 1..=LEASE_TTL_MS_MAX).contains(&wanted_ms)
            && service.settings().format >= LOCK_RETRY_FORMAT;
        planted!(service.buggify(), LongUnknownLease, begins_short = false);
        let first_ms = if begins_short { UNKNOWN_TTL_MS } else { wanted_ms };
        let began = Instant::now();
        let granted = service.lease_grant(context, 0, first_ms).await?;
        let (id, ttl_ms) = granted.outcome;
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

    /// Whether an earlier call has granted it, and this one has not renewed it yet.
    pub(super) const fn is_repeated(&self) -> bool {
        self.renewed_at.is_none()
    }

    /// Renews the lease for as long as that works; returns why it does not.
    pub(super) async fn keep_alive(&mut self, context: &RequestContext) -> ServiceError {
        let interval = Duration::from_millis(self.ttl_ms.div_ceil(RENEWALS_PER_TTL));
        loop {
            if let Some(at) = self.renewed_at {
                sleep_until(at + interval).await;
            }
            let began = Instant::now();
            while let Err(error) = self.renew(context).await {
                if has_ended(&error) || began.elapsed() >= self.service.wait_grace() {
                    return error;
                }
                sleep(FAILURE_PAUSE).await;
            }
        }
    }

    /// Gives the lease the whole time to live that was asked for, and returns that.
    pub(super) async fn hand_over(
        &mut self,
        context: &RequestContext,
    ) -> Result<u64, ServiceError> {
        if let Some(ttl_ms) = self.extended_ttl_ms {
            return Ok(self
                .service
                .lease_extend(&self.service.next_step(context), self.id, ttl_ms)
                .await?
                .outcome);
        }
        if self.renewed_at.is_none_or(|at| at.elapsed() > FRESH_MAX) {
            self.renew(context).await?;
        }
        Ok(self.ttl_ms)
    }

    /// Ends the lease, and with it the caller's place.
    pub(super) async fn revoke(&self, context: &RequestContext) -> Result<(), ServiceError> {
        match self.service.lease_revoke(context, self.id).await {
            Err(error) if !has_ended(&error) => Err(error),
            _ => Ok(()),
        }
    }

    async fn renew(&mut self, context: &RequestContext) -> Result<(), ServiceError> {
        let began = Instant::now();
        self.service.lease_keep_alive(self.service.next_step(context), self.id).await?;
        self.renewed_at = Some(began);
        Ok(())
    }
}

/// Whether the error says that the lease is gone.
pub(super) const fn has_ended(error: &ServiceError) -> bool {
    matches!(
        error,
        ServiceError::Refused(Refusal::LeaseNotFound { .. })
            | ServiceError::RefusedBefore(Refusal::LeaseNotFound { .. })
    )
}
