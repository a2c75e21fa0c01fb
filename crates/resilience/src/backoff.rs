//! Exponential backoff with jitter: the pauses between the attempts of a call.
//!
//! Pauses double with each attempt up to a maximum. [`Backoff::wait`] chooses each one randomly
//! from the upper half of its interval (*equal jitter*), so that callers that failed at the same
//! time do not retry at the same time. [`Backoff::advance`] gives the pauses without jitter.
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

    /// The pause before the next attempt, without jitter.
    #[must_use]
    pub const fn pause(&self) -> Duration {
        self.next
    }

    /// Counts an attempt: returns [`Self::pause`], and doubles it for the next attempt.
    pub fn advance(&mut self) -> Duration {
        let pause = self.next;
        self.next = pause.saturating_mul(2).min(self.max);
        pause
    }

    /// As [`Self::advance`], with jitter. `random` is any random number.
    pub fn wait(&mut self, random: u64) -> Duration {
        let half = self.advance() / 2;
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
    fn pauses_without_jitter_double_only_when_an_attempt_is_counted() {
        let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(100));
        for pause in [20, 40, 80, 100, 100].map(Duration::from_millis) {
            assert_eq!(backoff.pause(), pause);
            assert_eq!(backoff.advance(), pause);
        }
    }

    #[test]
    fn the_longest_duration_does_not_overflow() {
        let mut backoff = Backoff::new(Duration::MAX, Duration::MAX);
        assert!(backoff.wait(u64::MAX) >= Duration::MAX / 2);
        assert!(backoff.wait(0) >= Duration::MAX / 2);
    }
}
