//! Answers a linearizable read from this node's copy when no leader answers, if the client allows
//! it.
//!
//! A node without a leader cannot find out how stale it is. So the last moment at which its copy
//! was known to be current is remembered; a copy only gets newer, so the time since then is a bound.

use std::{
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use mainstay_consensus::Consensus;
use mainstay_world::Instant;

use crate::{context::RequestContext, error::DoorError, response::Freshness};

/// The longest wait for a leader before the copy is used: enough for a usual election.
const LEADER_WAIT_MAX: Duration = Duration::from_millis(500);

/// See the module comment.
#[derive(Debug, Default)]
pub(crate) struct Fallback {
    /// The time of the last measurement, and the staleness at that time.
    known: Mutex<Option<(Instant, Duration)>>,
    taken: AtomicU64,
}

impl Fallback {
    /// Notes the present staleness, if it is known; returns the best bound.
    pub(crate) fn note(&self, staleness: Option<Duration>) -> Option<Duration> {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        let remembered = known.map(|(then, staleness)| staleness + now.since(then));
        let best = remembered.into_iter().chain(staleness).min()?;
        *known = Some((now, best));
        Some(best)
    }

    /// Waits for a read index, but only briefly if the copy is at most `staleness_max` old.
    pub(crate) async fn catch_up(
        &self,
        consensus: &Consensus,
        context: &RequestContext,
        staleness_max: Duration,
    ) -> Result<Freshness, DoorError> {
        let asked = Instant::now();
        let soon = asked + LEADER_WAIT_MAX.min(context.patience(asked));
        if !consensus.is_site_open() || consensus.read_index(soon).await.is_err() {
            let staleness = self.note(consensus.staleness_across_sites());
            if let Some(staleness) = staleness.filter(|staleness| *staleness <= staleness_max) {
                self.taken.fetch_add(1, Relaxed);
                return Ok(Freshness::Degraded(staleness));
            }
            consensus.read_index(context.deadline).await?;
        }
        self.note(consensus.is_site_open().then(|| asked.elapsed()));
        Ok(Freshness::Linearizable)
    }

    /// How many reads were answered from the copy.
    pub(crate) fn taken(&self) -> u64 {
        self.taken.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_bound_grows_with_the_time_since_the_copy_was_current() {
        let (fallback, seconds) = (Fallback::default(), |n| Some(Duration::from_secs(n)));
        assert_eq!((fallback.note(None), fallback.note(seconds(1))), (None, seconds(1)));
        mainstay_world::sleep(Duration::from_secs(5)).await;
        assert_eq!((fallback.note(None), fallback.note(seconds(9))), (seconds(6), seconds(6)));
        assert_eq!(fallback.note(seconds(2)), seconds(2));
    }
}
