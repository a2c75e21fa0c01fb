//! Counts of good and bad events in consecutive intervals of equal length.
//!
//! A series keeps the last `LEN` intervals of `SECONDS` each. It is plain data, and any content is
//! valid, so one that was read from a damaged file gives wrong counts but never a panic.
//!
//! The time is a wall clock, because the counts outlive the process. A clock that goes back adds to
//! the newest interval until it has caught up; one that jumps by more than the whole series starts
//! it again, since otherwise nothing could be counted until the clock had caught up.

use std::{collections::VecDeque, time::Duration};

use serde::{Deserialize, Serialize};

/// Numbers of good and bad events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Counts {
    /// The number of events that went well.
    pub good: u64,
    /// The number of events that did not.
    pub bad: u64,
}

impl Counts {
    /// One good event.
    pub const GOOD: Self = Self { good: 1, bad: 0 };
    /// One bad event.
    pub const BAD: Self = Self { good: 0, bad: 1 };

    /// The share of bad events, from 0 to 1; `None` without events.
    pub(crate) fn bad_share(self) -> Option<f64> {
        let total = self.good as f64 + self.bad as f64;
        (total > 0.0).then(|| self.bad as f64 / total)
    }

    #[inline]
    const fn plus(self, other: Self) -> Self {
        Self { good: self.good.saturating_add(other.good), bad: self.bad.saturating_add(other.bad) }
    }
}

/// The counts of the last `LEN` intervals of `SECONDS` each.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CountSeries<const SECONDS: u64, const LEN: usize> {
    /// The number of the newest interval since the origin of time.
    newest: u64,
    /// The oldest one first.
    intervals: VecDeque<Counts>,
}

impl<const SECONDS: u64, const LEN: usize> CountSeries<SECONDS, LEN> {
    /// An empty series, with room for all intervals.
    pub(crate) fn new() -> Self {
        Self { newest: 0, intervals: VecDeque::with_capacity(LEN) }
    }

    /// Adds events that happened now.
    #[inline]
    pub(crate) fn add(&mut self, counts: Counts, now: Duration) {
        let number = now.as_secs() / SECONDS;
        if number != self.newest || self.intervals.is_empty() {
            self.advance(number);
        }
        if let Some(newest) = self.intervals.back_mut() {
            *newest = newest.plus(counts);
        }
    }

    /// Starts the interval `number`, and empty ones for those in which nothing was added.
    fn advance(&mut self, number: u64) {
        if self.intervals.is_empty() || number.abs_diff(self.newest) >= LEN as u64 {
            self.intervals.clear();
            self.intervals.push_back(Counts::default());
            self.newest = number;
        }
        while self.newest < number {
            if self.intervals.len() >= LEN {
                self.intervals.pop_front();
            }
            self.intervals.push_back(Counts::default());
            self.newest += 1;
        }
    }

    /// The events of the present interval and of those before it, `intervals` in total.
    pub(crate) fn sum(&self, intervals: usize, now: Duration) -> Counts {
        let age = (now.as_secs() / SECONDS).saturating_sub(self.newest);
        let covered = intervals.saturating_sub(usize::try_from(age).unwrap_or(usize::MAX));
        self.intervals.iter().rev().take(covered).fold(Counts::default(), |sum, it| sum.plus(*it))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    type Minutes = CountSeries<60, 30>;

    const MINUTE: Duration = Duration::from_mins(1);

    #[test]
    fn a_clock_that_goes_back_a_little_counts_into_the_newest_interval() {
        let mut series = Minutes::new();
        series.add(Counts::GOOD, MINUTE * 100);
        series.add(Counts::BAD, MINUTE * 90);
        assert_eq!(series.sum(1, MINUTE * 100), Counts { good: 1, bad: 1 });
    }

    #[test]
    fn a_clock_that_was_far_ahead_does_not_stop_the_count() {
        let mut series = Minutes::new();
        series.add(Counts::GOOD, MINUTE * 1_000_000);
        series.add(Counts::BAD, MINUTE * 100);
        assert_eq!(series.sum(30, MINUTE * 100), Counts::BAD);
        series.add(Counts::BAD, MINUTE * 101);
        assert_eq!(series.sum(1, MINUTE * 101), Counts::BAD);
    }

    #[test]
    fn damaged_content_causes_no_panic() {
        let full = Counts { good: u64::MAX, bad: u64::MAX };
        let mut series = Minutes { newest: u64::MAX, intervals: [full; 100].into() };
        series.add(full, Duration::MAX);
        assert_eq!(series.sum(usize::MAX, Duration::MAX), full);
        series.add(Counts::GOOD, Duration::ZERO);
        assert_eq!(series.sum(30, Duration::ZERO), Counts::GOOD);
    }

    proptest! {
        #[test]
        fn a_series_agrees_with_a_list_of_all_events(
            events in proptest::collection::vec((0..400_u64, any::<bool>()), 1..300),
            intervals in 1..=30_usize,
        ) {
            let (mut series, mut list, mut now) = (Minutes::new(), Vec::new(), Duration::ZERO);
            for (pause, good) in events {
                now += Duration::from_secs(pause);
                series.add(if good { Counts::GOOD } else { Counts::BAD }, now);
                list.push((now.as_secs() / 60, good));
                let first = (now.as_secs() / 60 + 1).saturating_sub(intervals as u64);
                let count = |wanted| {
                    let counted = list.iter().filter(|(at, good)| *at >= first && *good == wanted);
                    counted.count() as u64
                };
                let expected = Counts { good: count(true), bad: count(false) };
                prop_assert_eq!(series.sum(intervals, now), expected);
            }
        }
    }
}
