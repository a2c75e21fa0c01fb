//! Exponential backoff with jitter: the pauses between the attempts of a call.
//!
//! Pauses double with each attempt up to a maximum. Each one is chosen randomly from the upper half
//! of its interval (*equal jitter*), so that callers that failed at the same time do not retry at
//! the same time.
//!
//! Backoff spreads retries but does not bound their number; that is what a
//! [`RetryBudget`](crate::RetryBudget) is for. Whether a call may be repeated at all, and how
//! often, is decided by the caller.

use std::time::Duration;

/// The pauses between the attempts of one call.
#[derive(Debug, Clone)]
pub struct Backoff {
    next: Duration,
    max: Duration,
}

impl Backoff {
    /// Pauses that start with `first` and double up to `max`.
    #[must_use]
    pub fn new(first: Duration, max: Duration) -> Self {
        Self { next: first.min(max), max }
    }

    /// The pause before the next attempt. `random` is any random number.
    pub fn wait(&mut self, random: u64) -> Duration {
        let whole = self.next;
        self.next = whole.saturating_mul(2).min(self.max);
        let half = whole / 2;
        let span = u64::try_from(half.as_micros()).unwrap_or(u64::MAX).saturating_add(1);
        half + Duration::from_micros(random % span)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_double_up_to_the_limit_and_stay_in_the_upper_half() {
        for random in [0, 1, 12_345, u64::MAX] {
            let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(100));
            for whole in [20, 40, 80, 100, 100] {
                let whole = Duration::from_millis(whole);
                let wait = backoff.wait(random);
                assert!(wait >= whole / 2 && wait <= whole, "{wait:?} of {whole:?}");
            }
        }
    }

    #[test]
    fn the_longest_duration_does_not_overflow() {
        let mut backoff = Backoff::new(Duration::MAX, Duration::MAX);
        assert!(backoff.wait(u64::MAX) >= Duration::MAX / 2);
        assert!(backoff.wait(0) >= Duration::MAX / 2);
    }
}
