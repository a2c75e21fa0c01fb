//! Health checks and request counts of the last 30 days, kept across restarts.
//!
//! The sums have some hundred kilobytes, too much to write at every check. So each check appends a
//! small entry to the node's history, and every [`CHECKPOINT_ENTRIES`]th one the sums as well. A
//! start reads the sums and replays the entries after them. What cannot be read is skipped.
//!
//! A check that passes without any request causes no write, so a crash of an idle node loses such
//! entries. The next start counts them from the time at which the node last ran.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_api::{BudgetKind, BurnRate, MonitorCheck, Uptime, Urgency};
use mainstay_resilience::{
    CheckHistory, Counts, ErrorBudget,
    check_history::Check,
    error_budget::{Objective, Severity},
};
use mainstay_world::History;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{milliseconds, slo::percent::Percent};

/// The kinds of records in the node's history.
const ENTRIES: &str = "checks";
const SUMS: &str = "budgets";
const LAST_RUN: &str = "last-run";

/// An hour, at the default interval.
const CHECKPOINT_ENTRIES: u64 = 120;

/// Enough to replay from the checkpoint before the last.
const ENTRIES_KEPT: usize = 240;

/// The checks in a report.
const CHECKS_SHOWN: usize = 100;

/// The period of the sums.
const PERIOD: Duration = Duration::from_hours(30 * 24);

/// The most checks that one entry stands for: those of the whole period at the default interval.
const COUNTED_MAX: u32 = 86_400;

const UPTIME_WINDOWS: [(&str, Duration); 3] =
    [("1h", Duration::from_hours(1)), ("24h", Duration::from_hours(24)), ("30d", PERIOD)];

/// The windows of the rules for alerts, in minutes.
const BURN_WINDOWS: [(&str, u64); 5] =
    [("5m", 5), ("30m", 30), ("1h", 60), ("6h", 360), ("3d", 4_320)];

/// The checks and request counts from which the budgets follow. Times are since 1970.
pub(crate) struct SloLedger {
    history: Arc<dyn History>,
    sums: SloTotals,
    /// The requests that this run of the node has recorded.
    recorded: RequestCounts,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct SloTotals {
    /// The number and the time of the last entry that the sums include.
    number: u64,
    at: Duration,
    /// The time of the first entry; zero in the sums of earlier releases.
    #[serde(default)]
    since: Duration,
    checks: CheckHistory,
    availability: ErrorBudget,
    latency: ErrorBudget,
}

/// The requests since the previous entry.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct RequestCounts {
    /// Served and failed.
    pub(crate) availability: Counts,
    /// Within and over their latency budget.
    pub(crate) latency: Counts,
}

/// The event that an entry records.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SloEvent {
    /// A health check ended.
    Checked { took: Duration, failure: Option<String> },
    /// The node started. Since the previous entry, so many checks passed without being stored, and
    /// then so many were missed in its downtime.
    Started {
        #[serde(default)]
        passed: u32,
        missed: u32,
    },
    /// The node stops.
    Stopped,
}

#[derive(Debug, Serialize, Deserialize)]
struct SloLedgerEntry {
    number: u64,
    at: Duration,
    event: SloEvent,
    requests: RequestCounts,
}

/// Records when the previous process of this node was last known to run, as time since 1970.
pub fn record_last_run(history: &dyn History, at: Duration) {
    history.append_deferred(LAST_RUN, json(&at), 1);
}

impl SloLedger {
    pub(crate) fn load(history: Arc<dyn History>) -> Self {
        let mut sums: SloTotals = newest(history.as_ref(), SUMS, 1).next().unwrap_or_default();
        for entry in newest::<SloLedgerEntry>(history.as_ref(), ENTRIES, ENTRIES_KEPT).rev() {
            if entry.number > sums.number {
                sums.add(&entry);
            }
        }
        Self { history, sums, recorded: RequestCounts::default() }
    }

    /// Counts the checks that were due since the last entry: as passed while the node ran, since a
    /// failure would have been stored, and as failed while it was down.
    pub(crate) fn note_start(&mut self, interval: Duration, now: Duration) {
        let history = self.history.as_ref();
        let last = newest::<SloLedgerEntry>(history, ENTRIES, 1).next();
        let has_crashed = last.is_some_and(|entry| !matches!(entry.event, SloEvent::Stopped));
        let last_run = newest::<Duration>(history, LAST_RUN, 1).next().filter(|_at| has_crashed);
        let since = self.sums.at.max(now.saturating_sub(PERIOD));
        let down_since = last_run.unwrap_or_default().min(now).max(since);
        let checks = |time: Duration| {
            u32::try_from(time.as_millis() / interval.as_millis().max(1)).unwrap_or(u32::MAX)
        };
        let (passed, missed) = (checks(down_since - since), checks(now.saturating_sub(down_since)));
        let (passed, missed) = if self.sums.number > 0 { (passed, missed) } else { (0, 0) };
        // Also without any, because the entry tells the next start that this run has not stopped.
        self.record(SloEvent::Started { passed, missed }, RequestCounts::default(), now);
    }

    pub(crate) fn record(&mut self, event: SloEvent, requests: RequestCounts, now: Duration) {
        let is_idle = matches!(event, SloEvent::Checked { failure: None, .. })
            && [requests.availability, requests.latency] == [Counts::default(); 2];
        for (total, counts) in [
            (&mut self.recorded.availability, requests.availability),
            (&mut self.recorded.latency, requests.latency),
        ] {
            total.good += counts.good;
            total.bad += counts.bad;
        }
        let entry =
            SloLedgerEntry { number: self.sums.number.saturating_add(1), at: now, event, requests };
        self.sums.add(&entry);
        if entry.number.is_multiple_of(CHECKPOINT_ENTRIES) {
            self.history.append_deferred(SUMS, json(&self.sums), 1);
        }
        if is_idle {
            self.history.append_deferred(ENTRIES, json(&entry), ENTRIES_KEPT);
        } else {
            self.history.append(ENTRIES, json(&entry), ENTRIES_KEPT);
        }
    }

    /// The requests that each budget has counted since the start of the node.
    pub(crate) const fn recorded(&self) -> [(BudgetKind, Counts); 2] {
        [
            (BudgetKind::Availability, self.recorded.availability),
            (BudgetKind::Latency, self.recorded.latency),
        ]
    }

    /// The last checks, newest first. A downtime appears as one.
    pub(crate) fn checks(&self) -> Vec<MonitorCheck> {
        let checks = newest(self.history.as_ref(), ENTRIES, ENTRIES_KEPT).filter_map(
            |entry: SloLedgerEntry| {
                let (took, failure) = match entry.event {
                    SloEvent::Checked { took, failure } => (took, failure),
                    SloEvent::Started { missed: 0, .. } | SloEvent::Stopped => return None,
                    SloEvent::Started { missed, .. } => (
                        Duration::ZERO,
                        Some(format!("the node was down; missed checks: {missed}")),
                    ),
                };
                let at_ms = u64::try_from(entry.at.as_millis()).ok()?;
                Some(MonitorCheck { at_ms, took_ms: milliseconds(took), failure })
            },
        );
        checks.take(CHECKS_SHOWN).collect()
    }

    pub(crate) fn uptime(&self, now: Duration) -> Vec<Uptime> {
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
        let SloTotals { since, .. } = self.sums;
        let availability =
            report(BudgetKind::Availability, &self.sums.availability, availability, since, now);
        let latency = report(BudgetKind::Latency, &self.sums.latency, latency, since, now);
        availability.into_iter().chain(latency).collect()
    }
}

impl SloTotals {
    fn add(&mut self, entry: &SloLedgerEntry) {
        let at = entry.at;
        if self.number == 0 {
            self.since = at;
        }
        match entry.event {
            SloEvent::Checked { took, ref failure } => {
                self.checks.record(Check { at, took, healthy: failure.is_none() });
            }
            SloEvent::Started { passed, missed } => {
                // Spread over the time since the last entry, so that each window gets its part.
                let gap = at.saturating_sub(self.at).min(PERIOD);
                let all = passed.saturating_add(missed);
                let counted = all.min(COUNTED_MAX);
                let missed = u64::from(missed) * u64::from(counted) / u64::from(all.max(1));
                for before in (0..counted).rev() {
                    let at = at.saturating_sub(gap / counted * before);
                    let healthy = u64::from(before) >= missed;
                    self.checks.record(Check { at, took: Duration::ZERO, healthy });
                }
            }
            SloEvent::Stopped => {}
        }
        self.availability.record(entry.requests.availability, at);
        self.latency.record(entry.requests.latency, at);
        (self.number, self.at) = (entry.number, at);
    }
}

fn json(record: &impl Serialize) -> Bytes {
    serde_json::to_vec(record).expect("the ledger is plain data").into()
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
    kind: BudgetKind,
    budget: &ErrorBudget,
    percent: Percent,
    since: Duration,
    now: Duration,
) -> Option<mainstay_api::ErrorBudget> {
    let objective = Objective::new(percent.share()).ok()?;
    let burn_rate = |(name, minutes): (&str, u64)| BurnRate {
        window: name.to_owned(),
        rate: budget.burn_rate(objective, Duration::from_mins(minutes), now),
    };
    let alert = budget.alert(objective, now).map(|rule| match rule.severity {
        Severity::Page => Urgency::Page.to_string(),
        Severity::Ticket => Urgency::Ticket.to_string(),
    });
    // The budget is that of a whole period. Until one has passed, the requests so far stand for
    // only a part of it; otherwise one failure among the first thousand would spend all of it.
    let observed = now.saturating_sub(since).clamp(Duration::from_secs(1), PERIOD);
    let spent = (1.0 - budget.remaining(objective, now)) * observed.div_duration_f64(PERIOD);
    Some(mainstay_api::ErrorBudget {
        name: kind.to_string(),
        objective_percent: percent.as_f64(),
        remaining_percent: 100.0 * (1.0 - spent),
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
    fn after(checks: u32, bad: u64) -> SloLedger {
        let mut ledger = SloLedger::load(Arc::new(MemoryHistory::default()));
        ledger.note_start(INTERVAL, START);
        let availability = Counts { good: 1_000 - bad, bad };
        for check in 1..=checks {
            let event = SloEvent::Checked { took: Duration::from_millis(1), failure: None };
            let requests = RequestCounts { availability, latency: Counts::GOOD };
            ledger.record(event, requests, START + INTERVAL * check);
        }
        ledger
    }

    fn restarted(ledger: &SloLedger) -> SloLedger {
        SloLedger::load(Arc::clone(&ledger.history))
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
    fn after_a_crash_only_the_time_since_the_node_last_ran_is_downtime() {
        let (ran_until, now) = (START + Duration::from_hours(9), START + Duration::from_hours(12));
        for (has_stopped, uptime) in [(false, 75.0), (true, 0.0)] {
            let mut ledger = after(0, 0);
            if has_stopped {
                ledger.record(SloEvent::Stopped, RequestCounts::default(), START);
            }
            record_last_run(ledger.history.as_ref(), ran_until);
            restarted(&ledger).note_start(INTERVAL, now);
            assert_eq!(restarted(&ledger).uptime(now)[1].percent, Some(uptime));
        }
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
    fn the_first_minutes_spend_only_their_share_of_the_budget() {
        let objective = "99.9".parse().expect("is a percentage");
        // Ten minutes at a burn rate of 432 are a tenth of 30 days.
        let budgets =
            restarted(&after(20, 432)).error_budgets(objective, objective, START + INTERVAL * 20);
        assert!((budgets[0].remaining_percent - 90.0).abs() < 1e-6, "{budgets:?}");
    }

    #[test]
    fn damaged_records_are_skipped() {
        let ledger = after(130, 1);
        ledger.history.append(SUMS, "{\"number\":".into(), 1);
        ledger.history.append(ENTRIES, "damaged".into(), ENTRIES_KEPT);
        assert_eq!(restarted(&ledger).sums, ledger.sums);
    }
}
