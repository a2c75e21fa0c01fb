//! An estimate of how long a kind of call takes, from which its timeouts follow.
//!
//! It is TCP's (RFC 6298): a smoothed mean and a smoothed deviation of the measured times. Unlike
//! there, a single outlier counts only in part, so that one hiccup leaves the timeouts nearly as they
//! were, while a lasting change is followed within a few calls.

use std::time::Duration;

/// A sample counts as at most twice the upper bound so far, plus this.
const GROWTH_MIN: Duration = Duration::from_millis(100);

/// Longer samples count as this long.
const SAMPLE_MAX: Duration = Duration::from_secs(60 * 60);

/// The most doublings of a timeout.
const MISSES_MAX: u32 = 16;

/// How long a kind of call takes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LatencyEstimate {
    mean: Option<Duration>,
    deviation: Duration,
    /// The calls in a row that were given up.
    misses: u32,
}

impl LatencyEstimate {
    /// Records the time of a call that got its response.
    pub fn record(&mut self, took: Duration) {
        let took = took.min(SAMPLE_MAX);
        self.misses = 0;
        let Some(mean) = self.mean else {
            (self.mean, self.deviation) = (Some(took), took / 4);
            return;
        };
        let took = took.min(2 * self.upper_bound() + GROWTH_MIN);
        self.deviation = (3 * self.deviation + mean.abs_diff(took)) / 4;
        self.mean = Some((7 * mean + took) / 8);
    }

    /// Records a call that was given up. Until the next response, each doubles the timeout.
    pub fn record_miss(&mut self) {
        self.misses = MISSES_MAX.min(self.misses + 1);
    }

    /// The usual time; `None` before the first response.
    #[must_use]
    pub const fn mean(&self) -> Option<Duration> {
        self.mean
    }

    /// A time that nearly no call exceeds; zero before the first response.
    #[must_use]
    pub fn upper_bound(&self) -> Duration {
        self.mean.unwrap_or_default() + 4 * self.deviation
    }

    /// The time limit for the next call: at least `floor`, and at most `ceiling`.
    #[must_use]
    pub fn timeout(&self, floor: Duration, ceiling: Duration) -> Duration {
        floor.max(2 * self.upper_bound()).saturating_mul(1 << self.misses).min(ceiling)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn after(samples_ms: &[&[u64]]) -> LatencyEstimate {
        let mut estimate = LatencyEstimate::default();
        samples_ms.concat().into_iter().for_each(|took_ms| estimate.record(ms(took_ms)));
        estimate
    }

    #[test]
    fn steady_calls_bring_the_bound_down_to_their_time() {
        let estimate = after(&[&[300; 30]]);
        assert_eq!(estimate.mean(), Some(ms(300)));
        assert!((ms(300)..ms(301)).contains(&estimate.upper_bound()), "{estimate:?}");
    }

    #[test]
    fn the_bound_covers_jitter() {
        assert!(after(&[&[100, 200].repeat(30)]).upper_bound() >= ms(200));
    }

    #[test]
    fn one_outlier_counts_little_and_a_lasting_change_counts_soon() {
        assert!(after(&[&[1; 30], &[9_000]]).upper_bound() < ms(120));
        assert!(after(&[&[1; 30], &[500; 3]]).upper_bound() >= ms(500));
    }

    #[test]
    fn the_bound_comes_back_after_a_slow_period() {
        assert!(after(&[&[500; 30], &[1; 60]]).upper_bound() < ms(5));
    }

    #[test]
    fn a_timeout_doubles_with_each_miss_up_to_the_ceiling_until_a_response_comes() {
        let mut estimate = after(&[&[1; 30]]);
        for expected_ms in [200, 400, 800, 1_000, 1_000] {
            assert_eq!(estimate.timeout(ms(200), ms(1_000)), ms(expected_ms));
            estimate.record_miss();
        }
        estimate.record(ms(1));
        assert_eq!(estimate.timeout(ms(200), ms(1_000)), ms(200));
    }

    #[test]
    fn the_longest_durations_do_not_overflow() {
        let mut estimate = LatencyEstimate::default();
        for _call in 0..100 {
            estimate.record(Duration::MAX);
        }
        (0..100).for_each(|_call| estimate.record_miss());
        assert_eq!(estimate.timeout(Duration::MAX, Duration::MAX), Duration::MAX);
    }
}
