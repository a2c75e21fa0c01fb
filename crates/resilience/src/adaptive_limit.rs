//! An adaptive limit: finds how many requests a server can process at once.
//!
//! A fixed limit is wrong as soon as the disk, the machine or the requests change. This one follows
//! the delay that requests spend in the queue, by additive increase and multiplicative decrease
//! (AIMD), as TCP does with its window:
//!
//! | shortest delay within 100 ms | limit |
//! |---|---|
//! | above the target | 10 % lower |
//! | at most the target | raised by a 64th of the maximum |
//!
//! The *shortest* delay matters, as in CoDel: a burst delays most requests of an interval but not
//! all of them, while an overload delays every one. From its lowest value, a sixteenth of the
//! maximum, the limit is back at the maximum after 6 s.
//!
//! It only computes the limit; a [`Bulkhead`](crate::Bulkhead) enforces it. It measures no service
//! time, because a slow request is not a sign of too many requests. While nothing leaves the queue,
//! nothing is recorded, and the limit stays as it is.

use std::time::Duration;

/// The time between two changes of the limit.
const INTERVAL: Duration = Duration::from_millis(100);

/// A limit that follows the delay in a queue. It is owned by the consumer of that queue.
#[derive(Debug, Clone)]
pub struct AdaptiveLimit {
    max: u32,
    target: Duration,
    limit: u32,
    interval_ends: Duration,
    shortest: Duration,
}

impl AdaptiveLimit {
    /// A limit that starts at `max` and keeps the delay in the queue near `target`.
    #[must_use]
    pub const fn new(max: u32, target: Duration) -> Self {
        Self { max, target, limit: max, interval_ends: Duration::ZERO, shortest: Duration::ZERO }
    }

    /// The present limit.
    #[must_use]
    pub const fn limit(&self) -> u32 {
        self.limit
    }

    /// Records how long a request waited in the queue that it leaves now. Returns the limit if it
    /// has changed.
    #[inline]
    pub fn record(&mut self, delay: Duration, now: Duration) -> Option<u32> {
        if now < self.interval_ends {
            self.shortest = self.shortest.min(delay);
            return None;
        }
        let before = self.limit;
        self.limit = if self.shortest > self.target { self.lower() } else { self.higher() };
        self.interval_ends = now.saturating_add(INTERVAL);
        self.shortest = delay;
        (self.limit != before).then_some(self.limit)
    }

    fn lower(&self) -> u32 {
        let lowest = (self.max / 16).max(1).min(self.max);
        (self.limit - self.limit.div_ceil(10)).max(lowest)
    }

    fn higher(&self) -> u32 {
        self.limit.saturating_add((self.max / 64).max(1)).min(self.max)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TARGET: Duration = Duration::from_millis(5);

    /// Records `delay` every 10 ms for `time`.
    fn run(limit: &mut AdaptiveLimit, now: &mut Duration, delay: Duration, time: Duration) {
        let end = *now + time;
        while *now < end {
            *now += Duration::from_millis(10);
            limit.record(delay, *now);
        }
    }

    #[test]
    fn an_overload_lowers_the_limit_and_its_end_restores_it_within_seven_seconds() {
        let (mut limit, mut now) = (AdaptiveLimit::new(640, TARGET), Duration::ZERO);
        run(&mut limit, &mut now, TARGET * 2, Duration::from_secs(1));
        assert!((200..300).contains(&limit.limit()), "{}", limit.limit());
        run(&mut limit, &mut now, TARGET * 2, Duration::from_secs(60));
        assert_eq!(limit.limit(), 40);
        run(&mut limit, &mut now, TARGET, Duration::from_secs(7));
        assert_eq!(limit.limit(), 640);
    }

    #[test]
    fn a_burst_that_the_queue_absorbs_changes_nothing() {
        let mut limit = AdaptiveLimit::new(640, TARGET);
        for count in 0..10_000_u32 {
            let delay = if count % 10 == 0 { Duration::ZERO } else { TARGET * 100 };
            assert_eq!(limit.record(delay, Duration::from_millis(10) * count), None);
        }
    }

    proptest! {
        #[test]
        fn the_limit_stays_in_its_range_and_changes_once_an_interval(
            max in prop_oneof![0..100_u32, any::<u32>()],
            delays in proptest::collection::vec((0..20_u64, 0..60_u64), 0..500),
        ) {
            let mut limit = AdaptiveLimit::new(max, TARGET);
            let (mut now, mut changed) = (Duration::ZERO, None::<Duration>);
            for (delay, pause) in delays {
                now += Duration::from_millis(pause);
                if limit.record(Duration::from_millis(delay), now) == Some(limit.limit()) {
                    prop_assert!(changed.is_none_or(|changed| now - changed >= INTERVAL));
                    changed = Some(now);
                }
                prop_assert!((max / 16..=max).contains(&limit.limit()));
                prop_assert!(limit.limit() > 0 || max == 0);
            }
        }
    }
}
