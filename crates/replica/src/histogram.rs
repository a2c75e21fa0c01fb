//! Histograms of durations, cheap enough for hot paths: recording takes no lock.

use std::{
    array,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

/// The upper bounds of the buckets, from 100 µs to 3.3 s; one more bucket has none. etcd counts the
/// round trips between its members in the same buckets.
const BOUNDS: [Duration; 16] = {
    let mut bounds = [Duration::from_micros(100); 16];
    let mut at = 1;
    while at < bounds.len() {
        bounds[at] = Duration::from_micros(100 << at);
        at += 1;
    }
    bounds
};

/// A histogram of durations since the start, whose bounds are multiplied by `SCALE`.
#[derive(Debug, Default)]
pub struct DurationHistogram<const SCALE: u32 = 1> {
    buckets: [AtomicU64; BOUNDS.len() + 1],
    sum_us: AtomicU64,
}

/// The content of a [`DurationHistogram`] at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DurationCounts {
    /// For each upper bound, the number of durations between it and the bound before it. The last
    /// bound is [`Duration::MAX`].
    pub buckets: [(Duration, u64); BOUNDS.len() + 1],
    /// The sum of all durations.
    pub sum: Duration,
}

impl<const SCALE: u32> DurationHistogram<SCALE> {
    /// Counts a duration.
    pub fn record(&self, took: Duration) {
        self.buckets[BOUNDS.partition_point(|bound| *bound * SCALE < took)].fetch_add(1, Relaxed);
        self.sum_us.fetch_add(u64::try_from(took.as_micros()).unwrap_or(u64::MAX), Relaxed);
    }

    /// The present counts.
    #[must_use]
    pub fn counts(&self) -> DurationCounts {
        let bound = |at: usize| BOUNDS.get(at).map_or(Duration::MAX, |bound| *bound * SCALE);
        DurationCounts {
            buckets: array::from_fn(|at| (bound(at), self.buckets[at].load(Relaxed))),
            sum: Duration::from_micros(self.sum_us.load(Relaxed)),
        }
    }
}

impl Default for DurationCounts {
    fn default() -> Self {
        <DurationHistogram>::default().counts()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_counted_below_the_lowest_bound_that_it_does_not_exceed() {
        let durations = <DurationHistogram>::default();
        for took_us in [0, 100, 101, 3_276_800, 3_276_801] {
            durations.record(Duration::from_micros(took_us));
        }
        let counts = durations.counts();
        let of = |at: usize| (counts.buckets[at].0, counts.buckets[at].1);
        assert_eq!(of(0), (Duration::from_micros(100), 2));
        assert_eq!(of(1), (Duration::from_micros(200), 1));
        assert_eq!(of(15), (Duration::from_micros(3_276_800), 1));
        assert_eq!(of(16), (Duration::MAX, 1));
        assert_eq!(counts.sum, Duration::from_micros(6_553_802));
    }
}
