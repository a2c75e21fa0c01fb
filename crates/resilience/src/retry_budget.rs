//! A retry budget: limits retries to a small share of all calls.
//!
//! Clients that retry multiply the load of an overloaded server, and can keep it there after the
//! cause has gone. With a budget, every call pays for a fifth of a retry, and ten retries a second
//! are free, so that a client with few calls can retry, too (the figures of Finagle's retry
//! budget). Up to 50 retries can be saved up.
//!
//! In any period, there are thus at most 50 + 10 × seconds + calls / 5 retries. The budget does not
//! decide whether a call may be repeated, and does not space the attempts; see
//! [`Backoff`](crate::Backoff).

use std::{num::NonZeroU32, time::Duration};

use crate::token_bucket::TokenBucket;

/// The retries per second that are always allowed.
const RETRIES_PER_SECOND: NonZeroU32 = NonZeroU32::new(10).expect("ten");
/// The number of calls that pay for one retry.
const CALLS_PER_RETRY: u64 = 5;
/// The number of retries that can be saved up.
const RETRIES_MAX: NonZeroU32 = NonZeroU32::new(50).expect("fifty");

/// The budget for the retries of all calls of a client, shared without a lock.
#[derive(Debug)]
pub struct RetryBudget {
    bucket: TokenBucket,
}

impl Default for RetryBudget {
    fn default() -> Self {
        Self::new()
    }
}

impl RetryBudget {
    /// A full budget.
    #[must_use]
    pub fn new() -> Self {
        Self { bucket: TokenBucket::new(RETRIES_PER_SECOND, RETRIES_MAX) }
    }

    /// Adds the share of a new call; its retries are not new calls.
    #[inline]
    pub fn deposit(&self) {
        self.bucket.refund(CALLS_PER_RETRY);
    }

    /// Charges one retry; false if the budget is exhausted and there must be none.
    #[inline]
    #[must_use]
    pub fn withdraw(&self, now: Duration) -> bool {
        self.bucket.take(1, now).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_burst_of_failures_spends_the_budget_and_time_refills_it() {
        let budget = RetryBudget::new();
        let retries = |now| (0..1_000).filter(|_| budget.withdraw(now)).count();
        assert_eq!(retries(Duration::ZERO), 50);
        assert_eq!(retries(Duration::from_secs(1)), 10);
    }

    #[test]
    fn five_calls_pay_for_one_retry() {
        let budget = RetryBudget::new();
        while budget.withdraw(Duration::ZERO) {}
        for call in 1..=5 {
            assert!(!budget.withdraw(Duration::ZERO), "before call {call}");
            budget.deposit();
        }
        assert!(budget.withdraw(Duration::ZERO));
        assert!(!budget.withdraw(Duration::ZERO));
    }

    proptest! {
        #[test]
        fn the_budget_bounds_the_volume_of_retries(
            calls in proptest::collection::vec((0..200_u64, 0..20_u32), 1..500),
        ) {
            let budget = RetryBudget::new();
            let (mut now_ms, mut retries) = (0, 0);
            for (count, (pause, failures)) in (1..).zip(calls) {
                now_ms += pause;
                let now = Duration::from_millis(now_ms);
                budget.deposit();
                retries += (0..failures).filter(|_| budget.withdraw(now)).count() as u64;
                prop_assert!(retries * 1_000 <= 50_000 + 10 * now_ms + count * 1_000 / 5);
            }
        }
    }
}
