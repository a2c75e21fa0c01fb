//! Leases that are renewed automatically while a handle exists.
//!
//! A task renews the lease three times during its time to live, and publishes until when the lease
//! is certainly alive. That time is counted from *before* the last successful renewal was sent, and
//! reduced by a tenth of the time to live to allow for different clock rates. So a program that
//! stops then stops before the cluster deletes the keys. The cluster may keep the lease longer, for
//! instance during an outage.

use std::time::Duration;

use mainstay_api::ErrorCode;
use mainstay_world::{Instant, random_u64, sleep, sleep_until, spawn, whole_ms};
use tokio::sync::watch;

use crate::{client::Client, error::CallError, response::Response};

/// The number of renewals during a time to live.
const RENEWALS_PER_TTL: u32 = 3;

/// The pause after a failed renewal.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The lease counts as lost a tenth of its time to live early.
const SAFETY_MARGIN_DIVISOR: u32 = 10;

/// A lease that is renewed until this is dropped, and then expires.
#[derive(Debug)]
pub struct LeaseKeepAlive {
    client: Client,
    id: u64,
    ttl: Duration,
    liveness: watch::Receiver<LeaseLiveness>,
    /// The cluster that granted or last renewed it; another one after a change of the primary site.
    cluster_id: watch::Receiver<u64>,
    /// Dropping it ends the task.
    _stop: watch::Sender<()>,
}

/// What is known about the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LeaseLiveness {
    /// It is alive at least until this time.
    Until(Instant),
    /// The cluster said that it has ended, although it was renewed in time.
    Revoked,
    /// The cluster said that it has ended, after it could not be renewed in time.
    Expired,
}

impl Client {
    /// Grants a lease and keeps it alive. A time to live below the minimum is raised to it.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn keep_lease(&self, ttl: Duration) -> Result<LeaseKeepAlive, CallError> {
        let requested_at = Instant::now();
        let ttl_ms = whole_ms(ttl).max(1);
        // With a random id, a renewal cannot reach the lease of another program in a cluster that
        // has replaced this one.
        let id = random_u64() >> 1;
        let Response { value: granted, header } = self.lease_grant(ttl_ms, id).await?;
        let (renewed_by, cluster_id) = watch::channel(header.cluster_id);
        let ttl = Duration::from_millis(granted.ttl_ms);
        let (publisher, liveness) =
            watch::channel(LeaseLiveness::Until(alive_until(requested_at, ttl)));
        let (stop, stopped) = watch::channel(());
        spawn(renew(self.clone(), granted.id, ttl, publisher, renewed_by, stopped));
        Ok(LeaseKeepAlive {
            client: self.clone(),
            id: granted.id,
            ttl,
            liveness,
            cluster_id,
            _stop: stop,
        })
    }
}

impl LeaseKeepAlive {
    /// The id, for attaching keys.
    #[must_use]
    pub const fn id(&self) -> u64 {
        self.id
    }

    /// Its time to live.
    #[must_use]
    pub const fn ttl(&self) -> Duration {
        self.ttl
    }

    /// Whether the lease is certainly still alive.
    #[must_use]
    pub fn is_sure(&self) -> bool {
        match *self.liveness.borrow() {
            LeaseLiveness::Until(until) => Instant::now() < until,
            LeaseLiveness::Revoked | LeaseLiveness::Expired => false,
        }
    }

    /// Returns when the lease may have ended: because the cluster said so, or because it could not
    /// be renewed in time. In the second case the lease may still exist, and is renewed once the
    /// cluster responds again.
    pub async fn lost(&self) {
        let mut liveness = self.liveness.clone();
        loop {
            let LeaseLiveness::Until(until) = *liveness.borrow_and_update() else { return };
            if Instant::now() >= until {
                return;
            }
            tokio::select! {
                () = sleep_until(until) => {}
                changed = liveness.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Ends the lease now; its keys are deleted.
    ///
    /// # Errors
    /// [`CallError`]; the lease then expires with its time to live.
    pub async fn revoke(self) -> Result<(), CallError> {
        let Self { client, id, .. } = self;
        match client.lease_revoke(id).await {
            Err(error) if !is_over(&error) => Err(error),
            _ => Ok(()),
        }
    }

    /// Waits until the lease is certainly alive; `false` if it has ended instead.
    pub(crate) async fn wait_until_alive(&self) -> bool {
        let is_known = |liveness: &LeaseLiveness| !matches!(liveness, LeaseLiveness::Until(until) if Instant::now() >= *until);
        self.liveness
            .clone()
            .wait_for(is_known)
            .await
            .is_ok_and(|liveness| matches!(*liveness, LeaseLiveness::Until(_)))
    }

    /// Whether the cluster said that the lease has ended, after it could not be renewed in time.
    pub(crate) fn has_expired(&self) -> bool {
        *self.liveness.borrow() == LeaseLiveness::Expired
    }

    /// Returns when another cluster than the present one has renewed the lease.
    pub(crate) fn primary_changed(&self) -> impl Future<Output = ()> + use<> {
        let mut cluster_id = self.cluster_id.clone();
        let present = *cluster_id.borrow();
        async move {
            if cluster_id.wait_for(|id| *id != present).await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    pub(crate) const fn client(&self) -> &Client {
        &self.client
    }
}

/// Renews the lease until its handle is dropped or it has ended.
async fn renew(
    client: Client,
    id: u64,
    ttl: Duration,
    publisher: watch::Sender<LeaseLiveness>,
    renewed_by: watch::Sender<u64>,
    mut stopped: watch::Receiver<()>,
) {
    let mut pause = ttl / RENEWALS_PER_TTL;
    loop {
        tokio::select! {
            _dropped = stopped.changed() => return,
            () = sleep(pause) => {}
        }
        let requested_at = Instant::now();
        let renewed = tokio::select! {
            _dropped = stopped.changed() => return,
            renewed = client.lease_keep_alive(id) => renewed,
        };
        match renewed {
            Ok(Response { header, .. }) => {
                publisher.send_replace(LeaseLiveness::Until(alive_until(requested_at, ttl)));
                renewed_by.send_replace(header.cluster_id);
                pause = (ttl / RENEWALS_PER_TTL).saturating_sub(requested_at.elapsed());
            }
            Err(error) if is_over(&error) => {
                tracing::warn!(lease = id, "a lease that was being kept alive has ended");
                let was_sure = matches!(*publisher.borrow(), LeaseLiveness::Until(until) if Instant::now() < until);
                publisher.send_replace(if was_sure {
                    LeaseLiveness::Revoked
                } else {
                    LeaseLiveness::Expired
                });
                return;
            }
            Err(error) => {
                tracing::debug!(lease = id, %error, "a lease was not renewed");
                pause = RETRY_DELAY.min(ttl / RENEWALS_PER_TTL);
            }
        }
    }
}

/// Until when a lease granted or renewed at `requested_at` is certainly alive.
fn alive_until(requested_at: Instant, ttl: Duration) -> Instant {
    requested_at + (ttl - ttl / SAFETY_MARGIN_DIVISOR)
}

fn is_over(error: &CallError) -> bool {
    error.has_code(ErrorCode::LeaseNotFound)
}
