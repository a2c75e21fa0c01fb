//! Health checks and request counts of the last 30 days, kept across restarts.
//!
//! The sums have some hundred kilobytes, too much to write at every check. So each check appends a
//! small entry to the node's history, and every [`CHECKPOINT_ENTRIES`]th one the sums as well. A start
//! reads the sums and replays the entries after them. What cannot be read is skipped: no decision
//! depends on it.

use std::{sync::Arc, time::Duration};

use mainstay_api::{BurnRate, MonitorCheck, Uptime};
use mainstay_resilience::{
    CheckHistory, Counts, ErrorBudget,
    check_history::Check,
    error_budget::{Objective, Severity},
};
use mainstay_world::History;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{milliseconds, percent::Percent};

/// The kinds of records in the node's history.
const ENTRIES: &str = "checks";
const SUMS: &str = "budgets";

/// An hour, at the default interval.
const CHECKPOINT_ENTRIES: u64 = 120;

/// Enough to replay from the checkpoint before the last.
const ENTRIES_KEPT: usize = 240;

/// The checks in a report.
const CHECKS_SHOWN: usize = 100;

/// The period of the sums.
const PERIOD: Duration = Duration::from_hours(30 * 24);

/// The most checks that a downtime stands for: those of the whole period at the default interval.
const MISSED_MAX: u32 = 86_400;

const UPTIME_WINDOWS: [(&str, Duration); 3] =
    [("1h", Duration::from_hours(1)), ("24h", Duration::from_hours(24)), ("30d", PERIOD)];

/// The windows of the rules for alerts, in minutes.
const BURN_WINDOWS: [(&str, u64); 5] =
    [("5m", 5), ("30m", 30), ("1h", 60), ("6h", 360), ("3d", 4_320)];

/// See the module comment. Times are since 1970.
pub(super) struct Ledger {
    history: Arc<dyn History>,
    sums: Sums,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Sums {
    /// The number and the time of the last entry that the sums include.
    number: u64,
    at: Duration,
    checks: CheckHistory,
    availability: ErrorBudget,
    latency: ErrorBudget,
}

/// The requests since the previous entry.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Requests {
    /// Served and failed.
    pub(super) availability: Counts,
    /// Within and over their latency budget.
    pub(super) latency: Counts,
}

/// The event that an entry records.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Event {
    /// A health check ended.
    Checked { took: Duration, failure: Option<String> },
    /// The node started, after a downtime in which it missed so many checks.
    Started { missed: u32 },
    /// The node stops.
    Stopped,
}

#[derive(Debug, Serialize, Deserialize)]
struct Entry {
    number: u64,
    at: Duration,
    event: Event,
    requests: Requests,
}

impl Ledger {
    pub(super) fn load(history: Arc<dyn History>) -> Self {
        let mut sums: Sums = newest(history.as_ref(), SUMS, 1).next().unwrap_or_default();
        for entry in newest::<Entry>(history.as_ref(), ENTRIES, ENTRIES_KEPT).rev() {
            if entry.number > sums.number {
                sums.add(&entry);
            }
        }
        Self { history, sums }
    }

    /// Counts the checks that were due since the last entry as failed, since the node was down.
    pub(super) fn note_start(&mut self, interval: Duration, now: Duration) {
        let down = now.saturating_sub(self.sums.at).min(PERIOD);
        let missed = u32::try_from(down.as_millis() / interval.as_millis().max(1));
        let missed = missed.unwrap_or(u32::MAX);
        if self.sums.number > 0 && missed > 0 {
            self.record(Event::Started { missed }, Requests::default(), now);
        }
    }

    pub(super) fn record(&mut self, event: Event, requests: Requests, now: Duration) {
        let entry = Entry { number: self.sums.number.saturating_add(1), at: now, event, requests };
        self.sums.add(&entry);
        self.append(ENTRIES, &entry, ENTRIES_KEPT);
        if entry.number.is_multiple_of(CHECKPOINT_ENTRIES) {
            self.append(SUMS, &self.sums, 1);
        }
    }

    fn append(&self, kind: &'static str, record: &impl Serialize, keep: usize) {
        let record = serde_json::to_vec(record).expect("the ledger is plain data");
        self.history.append(kind, record.into(), keep);
    }

    /// The last checks, newest first. A downtime appears as one.
    pub(super) fn checks(&self) -> Vec<MonitorCheck> {
        let checks =
            newest(self.history.as_ref(), ENTRIES, ENTRIES_KEPT).filter_map(|entry: Entry| {
                let (took, failure) = match entry.event {
                    Event::Checked { took, failure } => (took, failure),
                    Event::Started { missed } => (
                        Duration::ZERO,
                        Some(format!("the node was down; missed checks: {missed}")),
                    ),
                    Event::Stopped => return None,
                };
                let at_ms = u64::try_from(entry.at.as_millis()).ok()?;
                Some(MonitorCheck { at_ms, took_ms: milliseconds(took), failure })
            });
        checks.take(CHECKS_SHOWN).collect()
    }

    pub(super) fn uptime(&self, now: Duration) -> Vec<Uptime> {
        let uptime = |(name, window): (&str, _)| Uptime {
            window: name.to_owned(),
            percent: self.sums.checks.uptime_percent(window, now),
        };
        UPTIME_WINDOWS.map(uptime).into()
    }

    /// The budgets under these objectives. One with an objective out of range is left out.
    pub(crate) fn error_budgets(
        &self,
        availability: Percent,
        latency: Percent,
        now: Duration,
    ) -> Vec<mainstay_api::ErrorBudget> {
        let availability = report("availability", &self.sums.availability, availability, now);
        let latency = report("latency", &self.sums.latency, latency, now);
        availability.into_iter().chain(latency).collect()
    }
}

impl Sums {
    fn add(&mut self, entry: &Entry) {
        let at = entry.at;
        match entry.event {
            Event::Checked { took, ref failure } => {
                self.checks.record(Check { at, took, healthy: failure.is_none() });
            }
            Event::Started { missed } => {
                // Spread over the downtime, so that each window gets its part.
                let (down, missed) =
                    (at.saturating_sub(self.at).min(PERIOD), missed.min(MISSED_MAX));
                for before in (0..missed).rev() {
                    let at = at.saturating_sub(down / missed * before);
                    self.checks.record(Check { at, took: Duration::ZERO, healthy: false });
                }
            }
            Event::Stopped => {}
        }
        self.availability.record(entry.requests.availability, at);
        self.latency.record(entry.requests.latency, at);
        (self.number, self.at) = (entry.number, at);
    }
}

/// The readable ones of the newest records of a kind, newest first.
fn newest<T: DeserializeOwned>(
    history: &dyn History,
    kind: &'static str,
    limit: usize,
) -> impl DoubleEndedIterator<Item = T> {
    let records = history.newest(kind, limit).into_iter();
    records.filter_map(|record| serde_json::from_slice(&record.bytes).ok())
}

fn report(
    name: &str,
    budget: &ErrorBudget,
    percent: Percent,
    now: Duration,
) -> Option<mainstay_api::ErrorBudget> {
    let objective = Objective::new(percent.share()).ok()?;
    let burn_rate = |(name, minutes): (&str, u64)| BurnRate {
        window: name.to_owned(),
        rate: budget.burn_rate(objective, Duration::from_mins(minutes), now),
    };
    let alert = budget.alert(objective, now).map(|rule| match rule.severity {
        Severity::Page => "page".to_owned(),
        Severity::Ticket => "ticket".to_owned(),
    });
    Some(mainstay_api::ErrorBudget {
        name: name.to_owned(),
        objective_percent: percent.as_f64(),
        remaining_percent: 100.0 * budget.remaining(objective, now),
        burn_rates: BURN_WINDOWS.map(burn_rate).into(),
        alert,
    })
}

#[cfg(test)]
mod tests {
    use mainstay_world::MemoryHistory;

    use super::*;

    const INTERVAL: Duration = Duration::from_secs(30);
    const START: Duration = Duration::from_hours(500_000);

    /// A ledger after checks that passed, each with 1,000 requests of which `bad` failed.
    fn after(checks: u32, bad: u64) -> Ledger {
        let mut ledger = Ledger::load(Arc::new(MemoryHistory::default()));
        ledger.note_start(INTERVAL, START);
        let availability = Counts { good: 1_000 - bad, bad };
        for check in 1..=checks {
            let event = Event::Checked { took: Duration::from_millis(1), failure: None };
            let requests = Requests { availability, latency: Counts::GOOD };
            ledger.record(event, requests, START + INTERVAL * check);
        }
        ledger
    }

    fn restarted(ledger: &Ledger) -> Ledger {
        Ledger::load(Arc::clone(&ledger.history))
    }

    #[test]
    fn a_restart_loses_nothing_and_counts_nothing_twice() {
        for checks in [0, 1, 119, 120, 121, 1_000] {
            let ledger = after(checks, 1);
            assert_eq!(restarted(&ledger).sums, ledger.sums, "{checks}");
            assert_eq!(ledger.checks().len(), CHECKS_SHOWN.min(checks as usize));
        }
    }

    #[test]
    fn downtime_counts_against_the_uptime() {
        let mut ledger = restarted(&after(9 * 120, 0));
        let now = START + Duration::from_hours(12);
        ledger.note_start(INTERVAL, now);
        let uptime: Vec<_> = restarted(&ledger).uptime(now).iter().map(|it| it.percent).collect();
        assert_eq!(uptime, [Some(0.0), Some(75.0), Some(75.0)]);
        assert!(ledger.checks()[0].failure.as_ref().is_some_and(|why| why.ends_with("360")));
    }

    #[test]
    fn the_burn_rate_decides_between_a_page_and_a_ticket() {
        let objective = "99.9".parse().expect("is a percentage");
        for (bad, alert) in [(0, None), (2, Some("ticket")), (20, Some("page"))] {
            let budgets = after(20, bad).error_budgets(objective, objective, START + INTERVAL * 20);
            assert_eq!((budgets[0].alert.as_deref(), &budgets[1].alert), (alert, &None));
            assert!((budgets[0].burn_rates[0].rate - bad as f64).abs() < 1e-6, "{budgets:?}");
        }
    }

    #[test]
    fn damaged_records_are_skipped() {
        let ledger = after(130, 1);
        ledger.history.append(SUMS, "{\"number\":".into(), 1);
        ledger.history.append(ENTRIES, "damaged".into(), ENTRIES_KEPT);
        assert_eq!(restarted(&ledger).sums, ledger.sums);
    }
}
