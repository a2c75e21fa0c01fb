//! The measured time of one kind of step at one endpoint, shared by all calls.

use std::time::Duration;

use mainstay_resilience::LatencyEstimate;
use parking_lot::Mutex;

/// A time limit is at most this many times the configured one.
const GROWTH_MAX: u32 = 8;

/// Gives time limits that grow where the endpoint is far away or slow.
#[derive(Debug, Default)]
pub(crate) struct SharedEstimate(Mutex<LatencyEstimate>);

impl SharedEstimate {
    /// The time limit for the next step; `configured` is the least.
    pub(crate) fn timeout(&self, configured: Duration) -> Duration {
        self.0.lock().timeout(configured, configured.saturating_mul(GROWTH_MAX))
    }

    /// Records a step that had the time limit `limit`. A failure counts only if it used that up; a
    /// node gives up a tenth earlier than its client.
    pub(crate) fn record(&self, has_succeeded: bool, took: Duration, limit: Duration) {
        if has_succeeded {
            self.0.lock().record(took);
        } else if took >= limit - limit / 8 {
            self.0.lock().record_miss();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn only_a_failure_that_used_up_its_time_prolongs_the_next_limit() {
        let estimate = SharedEstimate::default();
        estimate.record(false, SECOND / 100, SECOND);
        assert_eq!(estimate.timeout(SECOND), SECOND);
        estimate.record(false, SECOND * 9 / 10, SECOND);
        assert_eq!(estimate.timeout(SECOND), 2 * SECOND);
        estimate.record(true, SECOND / 100, 2 * SECOND);
        assert_eq!(estimate.timeout(SECOND), SECOND);
    }
}
