//! The planted bugs of the client, which show that a simulation detects them. In production, every
//! method returns its argument.

use std::time::Duration;

use mainstay_world::Buggify;

/// Breaks the retry budget and the circuit breakers.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sabotage(pub(crate) Buggify);

impl Sabotage {
    /// Whether the budget allows a retry.
    pub(crate) fn may_retry(&self, is_paid: bool) -> bool {
        is_paid || self.0.is_planted("free-retries")
    }

    /// The time that is passed to a circuit breaker.
    pub(crate) fn breaker_time(&self, time: Duration) -> Duration {
        if self.0.is_planted("breaker-stays-open") { Duration::ZERO } else { time }
    }
}
