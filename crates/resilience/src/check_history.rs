//! The history of health checks: the last ones in detail, and the uptime of 30 days.
//!
//! The last 100 checks show what is wrong now; hourly counts show how available a dependency
//! has been, in 720 pairs of numbers. Uptime is the share of successful checks, so it is as fine as
//! the interval of the checks, and hours without checks, while this process was down, count
//! neither way.
//!
//! It runs no checks and draws no conclusion from them.

use std::{collections::VecDeque, time::Duration};

use serde::{Deserialize, Serialize};

use crate::series::{CountSeries, Counts};

/// The number of checks that are kept in detail.
const RECENT: usize = 100;

const HOUR: u64 = 3_600;

/// The checks of one dependency, as plain data that can be stored.
///
/// Times are since 1970, because the history outlives the process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckHistory {
    recent: VecDeque<Check>,
    hours: CountSeries<HOUR, { 30 * 24 }>,
}

/// The result of a health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// When it ended.
    pub at: Duration,
    /// How long it took.
    pub took: Duration,
    /// Whether it succeeded.
    pub healthy: bool,
}

impl Default for CheckHistory {
    fn default() -> Self {
        Self::new()
    }
}

impl CheckHistory {
    /// A history without checks.
    #[must_use]
    pub fn new() -> Self {
        Self { recent: VecDeque::with_capacity(RECENT), hours: CountSeries::new() }
    }

    /// Adds a check.
    pub fn record(&mut self, check: Check) {
        while self.recent.len() >= RECENT {
            self.recent.pop_front();
        }
        self.recent.push_back(check);
        self.hours.add(if check.healthy { Counts::GOOD } else { Counts::BAD }, check.at);
    }

    /// The last 100 checks, the newest first.
    pub fn recent(&self) -> impl Iterator<Item = &Check> {
        self.recent.iter().rev()
    }

    /// The uptime over at least the last `window`, in per cent; `None` without checks.
    ///
    /// Whole hours are counted, the one in which the window begins included. The longest window is
    /// 30 days.
    #[must_use]
    pub fn uptime_percent(&self, window: Duration, now: Duration) -> Option<f64> {
        let hours = usize::try_from(window.as_secs().div_ceil(HOUR)).unwrap_or(usize::MAX);
        let bad_share = self.hours.sum(hours.saturating_add(1), now).bad_share()?;
        Some(100.0 * (1.0 - bad_share))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_hours(24);
    const START: Duration = Duration::from_secs(1_800_000_000);

    /// A check every 30 seconds for `time`.
    fn run(history: &mut CheckHistory, now: &mut Duration, time: Duration, healthy: bool) {
        for _check in 0..time.as_secs() / 30 {
            *now += Duration::from_secs(30);
            history.record(Check { at: *now, took: Duration::from_millis(3), healthy });
        }
    }

    #[test]
    fn a_day_of_failures_is_a_thirtieth_of_a_month() {
        let (mut history, mut now) = (CheckHistory::new(), START);
        assert_eq!(history.uptime_percent(DAY, now), None);
        run(&mut history, &mut now, DAY * 27, true);
        run(&mut history, &mut now, DAY, false);
        run(&mut history, &mut now, DAY * 2, true);
        let uptime = |days| history.uptime_percent(DAY * days, now).unwrap();
        assert!((uptime(30) - 96.67).abs() < 0.01, "{}", uptime(30));
        assert!((uptime(1) - 100.0).abs() < 1e-9);
        assert!((uptime(7) - 85.8).abs() < 0.1, "{}", uptime(7));
        assert_eq!(history.uptime_percent(DAY * 30, now + DAY * 31), None);
    }

    #[test]
    fn the_last_hundred_checks_are_kept_the_newest_first() {
        let (mut history, mut now) = (CheckHistory::new(), START);
        run(&mut history, &mut now, DAY, true);
        run(&mut history, &mut now, Duration::from_secs(90), false);
        assert_eq!(history.recent().count(), 100);
        assert_eq!(history.recent().next().unwrap().at, now);
        assert_eq!(history.recent().take_while(|check| !check.healthy).count(), 3);
    }

    #[test]
    fn a_stored_history_is_read_as_it_was() {
        let (mut history, mut now) = (CheckHistory::new(), START);
        run(&mut history, &mut now, DAY, true);
        let stored = serde_json::to_string(&history).unwrap();
        assert_eq!(serde_json::from_str::<CheckHistory>(&stored).unwrap(), history);
    }
}
