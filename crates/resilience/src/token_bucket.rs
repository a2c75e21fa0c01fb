//! A token bucket: limits a rate, and allows a burst.
//!
//! The bucket starts full and refills at a constant rate. It is kept as the time at which it will
//! be full again, the theoretical arrival time of the generic cell rate algorithm (GCRA), as in
//! governor: taking a token moves that time by the time one token takes to refill. One atomic word
//! is thus the whole state, and nothing has to run for the refill.
//!
//! In any period, the bucket gives at most rate × time + burst tokens, even if the clock goes
//! backwards. It does not queue: a request that does not fit gets the time after which it would.
//! There is no map of clients; a caller that limits each client keeps one bucket for each, and
//! bounds their number.

use std::{
    num::NonZeroU32,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use crate::{priority::Priority, time_units::nanos};

/// A token bucket, shared by all callers without a lock.
#[derive(Debug)]
pub struct TokenBucket {
    /// When the bucket is full again, in nanoseconds; any time in the past means full. It is the
    /// only shared data, so relaxed ordering is sufficient.
    full_at: AtomicU64,
    /// The time in which one token is refilled, in nanoseconds.
    interval: u64,
    /// The time in which the part of the burst that a priority may use is refilled.
    burst_by_priority: [u64; Priority::ALL.len()],
}

/// The rate limit refused a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the rate limit is exceeded")]
pub struct Exceeded {
    /// The time after which the request fits if nothing else is taken; `None` if it asks for more
    /// tokens than it can ever get at once.
    pub retry_after: Option<Duration>,
}

impl TokenBucket {
    /// A full bucket of `burst` tokens that refills `rate` tokens a second.
    ///
    /// The time for a token is rounded up to a whole nanosecond, so the bucket is never too
    /// generous, and accurate to 1 % up to ten million tokens a second.
    #[must_use]
    pub fn new(rate: NonZeroU32, burst: NonZeroU32) -> Self {
        let interval = 1_000_000_000_u64.div_ceil(u64::from(rate.get()));
        let burst_by_priority =
            Priority::ALL.map(|priority| u64::from(priority.room(burst.get())) * interval);
        Self { full_at: AtomicU64::new(0), interval, burst_by_priority }
    }

    /// Takes `tokens`, all or none.
    ///
    /// # Errors
    /// [`Exceeded`] if there are fewer.
    #[inline]
    pub fn take(&self, tokens: u32, now: Duration) -> Result<(), Exceeded> {
        self.take_as(Priority::Critical, tokens, now)
    }

    /// Takes `tokens`, all or none, and leaves those reserved for higher priorities.
    ///
    /// # Errors
    /// [`Exceeded`] if there are fewer.
    #[inline]
    pub fn take_as(&self, priority: Priority, tokens: u32, now: Duration) -> Result<(), Exceeded> {
        self.reserve(priority, tokens, now, Duration::ZERO).map(|_no_wait| ())
    }

    /// As [`Self::take_as`], but also takes tokens that are refilled within `wait_max`. Returns how
    /// long the caller has to wait before it uses them.
    ///
    /// # Errors
    /// [`Exceeded`] if the wait would be longer.
    #[inline]
    pub fn reserve(
        &self,
        priority: Priority,
        tokens: u32,
        now: Duration,
        wait_max: Duration,
    ) -> Result<Duration, Exceeded> {
        let now = nanos(now);
        let room = self.burst_by_priority[priority as usize];
        let cost = u64::from(tokens) * self.interval;
        if cost > room {
            return Err(Exceeded { retry_after: None });
        }
        let latest = now.saturating_add(room);
        let mut full_at = self.full_at.load(Relaxed);
        loop {
            let next = full_at.max(now).saturating_add(cost);
            if next > latest.saturating_add(nanos(wait_max)) {
                let retry_after = Some(Duration::from_nanos(next - latest));
                return Err(Exceeded { retry_after });
            }
            match self.full_at.compare_exchange_weak(full_at, next, Relaxed, Relaxed) {
                Ok(_previous) => return Ok(Duration::from_nanos(next.saturating_sub(latest))),
                Err(changed) => full_at = changed,
            }
        }
    }

    /// Whether the bucket is as good as a new one, so that its owner can forget it.
    #[must_use]
    pub fn is_full(&self, now: Duration) -> bool {
        self.full_at.load(Relaxed) <= nanos(now)
    }

    /// Gives back one token divided by `parts`. A full bucket gains nothing.
    pub(crate) fn refund(&self, parts: u64) {
        let part = self.interval / parts;
        self.full_at.update(Relaxed, Relaxed, |full_at| full_at.saturating_sub(part));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn bucket(rate: u32, burst: u32) -> TokenBucket {
        TokenBucket::new(NonZeroU32::new(rate).unwrap(), NonZeroU32::new(burst).unwrap())
    }

    #[test]
    fn a_burst_empties_the_bucket_and_time_refills_it() {
        let bucket = bucket(10, 20);
        let taken = |now| (0..1_000).filter(|_| bucket.take(1, now).is_ok()).count();
        assert_eq!(taken(Duration::ZERO), 20);
        assert_eq!(taken(Duration::from_secs(1)), 10);
        assert_eq!(taken(Duration::from_secs(3_600)), 20);
    }

    #[test]
    fn a_refused_request_fits_after_the_reported_retry_time() {
        let bucket = bucket(10, 20);
        bucket.take(15, Duration::ZERO).unwrap();
        let refused = bucket.take(10, Duration::ZERO).unwrap_err();
        let wait = refused.retry_after.unwrap();
        assert_eq!(wait, Duration::from_millis(500));
        assert!(bucket.take(10, wait - Duration::from_nanos(1)).is_err());
        assert_eq!(bucket.take(10, wait), Ok(()));
    }

    #[test]
    fn a_request_for_more_than_the_burst_gets_no_retry_time() {
        let never = Err(Exceeded { retry_after: None });
        assert_eq!(bucket(10, 20).take(21, Duration::ZERO), never);
        assert_eq!(bucket(10, 16).take_as(Priority::Low, 13, Duration::ZERO), never);
    }

    #[test]
    fn a_flood_of_low_priority_leaves_the_reserved_tokens() {
        let bucket = bucket(1, 16);
        let taken = |priority| {
            (0..100).filter(|_| bucket.take_as(priority, 1, Duration::ZERO).is_ok()).count()
        };
        assert_eq!(Priority::ALL.map(taken), [12, 2, 1, 1]);
    }

    proptest! {
        /// Each request is repeated until it is refused, so that the bucket is always near empty.
        #[test]
        fn a_bucket_never_gives_more_than_rate_times_time_plus_burst(
            rate in prop_oneof![1..100_u32, 1..10_000_000_u32],
            burst in 1..200_u32,
            requests in proptest::collection::vec((0..100_u64, 1..50_u32, any::<bool>()), 1..300),
        ) {
            let bucket = bucket(rate, burst);
            let refill_time = u64::from(burst) * 1_000_000_000 / u64::from(rate);
            let (mut now, mut latest, mut given) = (0_u64, 0, 0_u64);
            for (percent, tokens, backwards) in requests {
                let step = refill_time * percent / 100;
                now = if backwards { now.saturating_sub(step / 4) } else { now + step };
                latest = latest.max(now);
                while bucket.take(tokens, Duration::from_nanos(now)).is_ok() {
                    given += u64::from(tokens);
                }
                let refilled = u128::from(rate) * u128::from(latest) / 1_000_000_000;
                prop_assert!(u128::from(given) <= refilled + u128::from(burst));
            }
        }
    }
}
