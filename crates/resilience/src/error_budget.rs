//! An error budget: how much failure an objective allows, and how fast it is being spent.
//!
//! With an objective of 99.9 %, one request in a thousand may fail; over 30 days, that is the
//! budget. The *burn rate* is the share of failures divided by the allowed share: at 1 the budget
//! lasts exactly 30 days, at 14.4 a fiftieth of it is gone in an hour. An alert needs a high rate
//! over a long and a short window: the long one ignores short disturbances, the short one ends the
//! alert soon after the failures. Windows and rates are those of Google's SRE Workbook, "Alerting
//! on SLOs":
//!
//! | severity | long window | short window | burn rate | budget spent |
//! |---|---|---|---|---|
//! | page | 1 h | 5 min | 14.4 | 2 % |
//! | page | 6 h | 30 min | 6 | 5 % |
//! | ticket | 3 d | 6 h | 1 | 10 % |
//!
//! The budget does not know what a failure is; refused requests should count, or shedding load
//! hides its cost. It stores counts only: the objective is a setting, and applies to the past, too.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::series::{CountSeries, Counts};

/// The number of failures below which there is no alert: with few requests, a single failure is a
/// high rate.
const FAILURES_MIN: u64 = 10;

/// The lowest objective. Below 93.1 %, not even a total outage reaches the highest burn rate.
const OBJECTIVE_MIN: f64 = 0.95;

/// The events of the last 30 days, as plain data that can be stored.
///
/// `now` is the time since 1970, because the counts outlive the process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorBudget {
    minutes: CountSeries<60, { 3 * 24 * 60 }>,
    hours: CountSeries<3_600, { 30 * 24 }>,
}

/// The share of events that should be good.
#[derive(Debug, Clone, Copy, PartialEq, PartialOrd)]
pub struct Objective(f64);

/// The objective is out of range.
#[derive(Debug, Clone, Copy, PartialEq, thiserror::Error)]
#[error("the objective {0} must be at least {OBJECTIVE_MIN} and below 1")]
pub struct ObjectiveError(pub f64);

/// A rule for alerts.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct BurnRule {
    /// How urgent the alert is.
    pub severity: Severity,
    /// The window that shows that the failures matter.
    pub long: Duration,
    /// The window that shows that they go on.
    pub short: Duration,
    /// The burn rate that both windows must reach.
    pub burn_rate: f64,
}

/// How urgent an alert is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Somebody should look at it during working hours.
    Ticket,
    /// Somebody must look at it now.
    Page,
}

/// The rules for alerts, the most urgent first.
pub const BURN_RULES: [BurnRule; 3] = [
    BurnRule {
        severity: Severity::Page,
        long: Duration::from_hours(1),
        short: Duration::from_mins(5),
        burn_rate: 14.4,
    },
    BurnRule {
        severity: Severity::Page,
        long: Duration::from_hours(6),
        short: Duration::from_mins(30),
        burn_rate: 6.0,
    },
    BurnRule {
        severity: Severity::Ticket,
        long: Duration::from_hours(72),
        short: Duration::from_hours(6),
        burn_rate: 1.0,
    },
];

impl Objective {
    /// An objective such as 0.999.
    ///
    /// # Errors
    /// [`ObjectiveError`] if the share is below 0.95, where the most urgent rule could never apply,
    /// or if it allows no failure at all.
    pub fn new(share: f64) -> Result<Self, ObjectiveError> {
        if (OBJECTIVE_MIN..1.0).contains(&share) {
            Ok(Self(share))
        } else {
            Err(ObjectiveError(share))
        }
    }

    fn allowed_share(self) -> f64 {
        1.0 - self.0
    }
}

impl Default for ErrorBudget {
    fn default() -> Self {
        Self::new()
    }
}

impl ErrorBudget {
    /// A budget without events.
    #[must_use]
    pub fn new() -> Self {
        Self { minutes: CountSeries::new(), hours: CountSeries::new() }
    }

    /// Adds events that happened now.
    #[inline]
    pub fn record(&mut self, events: Counts, now: Duration) {
        self.minutes.add(events, now);
        self.hours.add(events, now);
    }

    /// The burn rate over the last `window`, from a minute to three days; 0 without events. Whole
    /// minutes are counted, the present one included.
    #[must_use]
    pub fn burn_rate(&self, objective: Objective, window: Duration, now: Duration) -> f64 {
        self.window(window, now).bad_share().unwrap_or(0.0) / objective.allowed_share()
    }

    /// The most urgent rule that calls for an alert.
    #[must_use]
    pub fn alert(&self, objective: Objective, now: Duration) -> Option<&'static BurnRule> {
        BURN_RULES.iter().find(|rule| {
            let burns = |window| self.burn_rate(objective, window, now) >= rule.burn_rate;
            self.window(rule.long, now).bad >= FAILURES_MIN && burns(rule.long) && burns(rule.short)
        })
    }

    /// The share of the budget of the last 30 days that is left: 1 if nothing failed, negative if
    /// more failed than allowed.
    #[must_use]
    pub fn remaining(&self, objective: Objective, now: Duration) -> f64 {
        let events = self.hours.sum(30 * 24, now);
        1.0 - events.bad_share().unwrap_or(0.0) / objective.allowed_share()
    }

    fn window(&self, window: Duration, now: Duration) -> Counts {
        let minutes = usize::try_from(window.as_secs() / 60).unwrap_or(usize::MAX);
        self.minutes.sum(minutes, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const MINUTE: Duration = Duration::from_mins(1);
    const HOUR: Duration = Duration::from_hours(1);
    const DAY: Duration = Duration::from_hours(24);
    /// Some day in the life of a server.
    const START: Duration = Duration::from_secs(1_800_000_000);

    fn objective(share: f64) -> Objective {
        Objective::new(share).unwrap()
    }

    /// Ten events a second for `time`, of which `bad` fail.
    fn run(budget: &mut ErrorBudget, now: &mut Duration, time: Duration, bad: u64) {
        for _second in 0..time.as_secs() {
            *now += SECOND;
            budget.record(Counts { good: 10 - bad, bad }, *now);
        }
    }

    #[test]
    fn a_total_outage_pages_within_a_minute_and_its_end_clears_it_within_five() {
        let (mut budget, mut now) = (ErrorBudget::new(), START);
        run(&mut budget, &mut now, DAY, 0);
        assert_eq!(budget.alert(objective(0.999), now), None);
        // 14.4 times a thousandth of an hour.
        run(&mut budget, &mut now, SECOND * 50, 10);
        assert_eq!(budget.alert(objective(0.999), now), None);
        run(&mut budget, &mut now, SECOND * 3, 10);
        assert_eq!(budget.alert(objective(0.999), now), Some(&BURN_RULES[0]));
        run(&mut budget, &mut now, MINUTE * 5, 0);
        assert_eq!(budget.alert(objective(0.999), now), None);
    }

    #[test]
    fn a_slow_burn_is_a_ticket() {
        let (mut budget, mut now) = (ErrorBudget::new(), START);
        for _ in 0..3 * 24 * 60 {
            now += MINUTE;
            budget.record(Counts { good: 998, bad: 2 }, now);
        }
        let rate = budget.burn_rate(objective(0.999), HOUR, now);
        assert!((rate - 2.0).abs() < 1e-9, "{rate}");
        assert_eq!(budget.alert(objective(0.999), now).unwrap().severity, Severity::Ticket);
        assert_eq!(budget.alert(objective(0.99), now), None);
    }

    #[test]
    fn a_single_failure_among_few_events_is_no_alert() {
        let mut budget = ErrorBudget::new();
        budget.record(Counts { good: 5, bad: 1 }, START);
        assert!(budget.burn_rate(objective(0.999), HOUR, START) > 100.0);
        assert_eq!(budget.alert(objective(0.999), START), None);
    }

    #[test]
    fn the_budget_of_thirty_days_is_spent_and_comes_back() {
        let (mut budget, mut now) = (ErrorBudget::new(), START);
        assert_eq!(budget.remaining(objective(0.999), now).to_bits(), 1.0_f64.to_bits());
        budget.record(Counts { good: 1_998, bad: 1 }, now);
        let left = budget.remaining(objective(0.999), now);
        assert!((0.4..0.6).contains(&left), "{left}");
        budget.record(Counts { good: 0, bad: 9 }, now);
        assert!(budget.remaining(objective(0.999), now) < 0.0);
        now += DAY * 30;
        assert_eq!(budget.remaining(objective(0.999), now).to_bits(), 1.0_f64.to_bits());
    }

    #[test]
    fn a_stored_budget_continues_after_a_restart() {
        let (mut budget, mut now) = (ErrorBudget::new(), START);
        run(&mut budget, &mut now, HOUR, 1);
        let stored = serde_json::to_string(&budget).unwrap();
        let mut read: ErrorBudget = serde_json::from_str(&stored).unwrap();
        assert_eq!(read, budget);
        run(&mut budget, &mut now.clone(), HOUR, 0);
        run(&mut read, &mut now, HOUR, 0);
        assert_eq!(read, budget);
    }

    #[test]
    fn objectives_that_cannot_be_met_or_never_alert_are_refused() {
        for share in [f64::NAN, 0.0, 0.9, 1.0, 99.9, -1.0] {
            assert!(Objective::new(share).is_err(), "{share}");
        }
        let outage = 1.0 / objective(OBJECTIVE_MIN).allowed_share();
        assert!(BURN_RULES.iter().all(|rule| rule.burn_rate < outage));
    }
}
