//! Serves a linearizable read from this node's copy when no leader responds, if the client allows
//! it.
//!
//! A node without a leader cannot find out how stale it is. So the last moment at which its copy
//! was known to be current is remembered; a copy only gets newer, so the time since then is a
//! bound.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use mainstay_consensus::{Log, Replica};
use mainstay_world::Instant;
use parking_lot::Mutex;

use crate::{context::RequestContext, error::ServiceError, response::Freshness};

/// The longest wait for a leader before the copy is used, beyond the time of a write: enough for a
/// usual election.
const LEADER_WAIT_MAX: Duration = Duration::from_millis(500);

/// Tracks how stale this node's store is, for reads that allow `stale_if_error`.
#[derive(Debug, Default)]
pub(crate) struct StaleFallback {
    /// The time of the last measurement, and the staleness at that time.
    known: Mutex<Option<(Instant, Duration)>>,
    used: AtomicU64,
}

impl StaleFallback {
    /// Notes the present staleness, if it is known; returns the best bound.
    pub(crate) fn record_staleness(&self, staleness: Option<Duration>) -> Option<Duration> {
        let mut known = self.known.lock();
        let now = Instant::now();
        let remembered = known.map(|(then, staleness)| staleness + now.since(then));
        let best = remembered.into_iter().chain(staleness).min()?;
        *known = Some((now, best));
        Some(best)
    }

    /// Waits for a read index, but only briefly if the copy is at most `staleness_max` old.
    pub(crate) async fn catch_up(
        &self,
        log: &Log,
        replica: &Replica,
        context: &RequestContext,
        staleness_max: Duration,
    ) -> Result<Freshness, ServiceError> {
        let started = Instant::now();
        let soon = started + (LEADER_WAIT_MAX + log.commit_time()).min(context.wait_max(started));
        if !replica.is_site_open() || log.read_index_for(None, soon).await.is_err() {
            let staleness = self.record_staleness(log.staleness_across_sites());
            if let Some(staleness) = staleness.filter(|staleness| *staleness <= staleness_max) {
                self.used.fetch_add(1, Relaxed);
                return Ok(Freshness::Degraded(staleness));
            }
            log.read_index_for(None, context.deadline).await?;
        }
        self.record_staleness(replica.is_site_open().then(|| started.elapsed()));
        Ok(Freshness::Linearizable)
    }

    /// How many reads were served from the copy.
    pub(crate) fn used(&self) -> u64 {
        self.used.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_bound_grows_with_the_time_since_the_copy_was_current() {
        let (fallback, seconds) = (StaleFallback::default(), |n| Some(Duration::from_secs(n)));
        assert_eq!(
            (fallback.record_staleness(None), fallback.record_staleness(seconds(1))),
            (None, seconds(1))
        );
        mainstay_world::sleep(Duration::from_secs(5)).await;
        assert_eq!(
            (fallback.record_staleness(None), fallback.record_staleness(seconds(9))),
            (seconds(6), seconds(6))
        );
        assert_eq!(fallback.record_staleness(seconds(2)), seconds(2));
    }
}
