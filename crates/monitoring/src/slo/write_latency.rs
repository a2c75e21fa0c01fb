//! The latency budget of writes, over a sliding period.
//!
//! Every timed write is recorded in two overlapping periods, and the older one is reported, so the
//! percentiles never start from nothing.

use std::{mem, time::Duration};

use mainstay_api::LatencyStage;
use mainstay_consensus::WRITE_STAGES;
use mainstay_resilience::{Counts, LatencyBudget, latency_budget::Stage};
use mainstay_world::Instant;

use crate::milliseconds;

const STAGES: usize = WRITE_STAGES.len();

/// The time between the beginnings of two periods; each lasts twice as long.
const STEP: Duration = Duration::from_mins(5);

/// The latencies of recent writes, by stage.
pub(crate) struct WriteLatency {
    configured: Duration,
    adds_commit_time: bool,
    /// The budget in force.
    budget: Duration,
    older: LatencyWindow,
    newer: LatencyWindow,
    /// The writes within and over the budget that were not taken yet.
    counts: Counts,
}

struct LatencyWindow {
    began: Instant,
    samples: u64,
    times: LatencyBudget<STAGES>,
}

impl LatencyWindow {
    fn new(budget: Duration) -> Self {
        Self { began: Instant::now(), samples: 0, times: LatencyBudget::new(budget, WRITE_STAGES) }
    }

    /// Returns whether the write exceeded the budget.
    fn record(&mut self, write: [Duration; STAGES], budget: Duration) -> bool {
        self.samples += 1;
        self.times.set_budget(budget);
        self.times.record(write).is_some()
    }
}

impl WriteLatency {
    pub(crate) fn new(budget: Duration, adds_commit_time: bool) -> Self {
        Self {
            configured: budget,
            adds_commit_time,
            budget,
            older: LatencyWindow::new(budget),
            newer: LatencyWindow::new(budget),
            counts: Counts::default(),
        }
    }

    /// Adds the times that writes spent in each stage. To be called regularly, also without writes.
    ///
    /// `commit_time` is what links and disks add to a write at present.
    pub(crate) fn record(&mut self, writes: &[[Duration; STAGES]], commit_time: Duration) {
        if self.adds_commit_time {
            self.budget = self.configured + commit_time;
        }
        if self.newer.began.elapsed() >= STEP {
            self.older = mem::replace(&mut self.newer, LatencyWindow::new(self.budget));
        }
        for write in writes {
            self.newer.record(*write, self.budget);
            if self.older.record(*write, self.budget) {
                self.counts.bad += 1;
            } else {
                self.counts.good += 1;
            }
        }
    }

    /// The writes within and over the budget since the last call.
    pub(crate) fn take_counts(&mut self) -> Counts {
        mem::take(&mut self.counts)
    }

    pub(crate) fn report(&self) -> mainstay_api::LatencyBudget {
        let LatencyWindow { samples, times, .. } = &self.older;
        let stage = |stage: &Stage| LatencyStage {
            name: stage.name().to_owned(),
            p50_ms: milliseconds(stage.percentile(0.5)),
            p99_ms: milliseconds(stage.percentile(0.99)),
            over_budget: stage.over_budget(),
        };
        let slow = times.stages().iter().filter(|stage| stage.over_budget() > 0);
        mainstay_api::LatencyBudget {
            name: "write".to_owned(),
            budget_ms: self.budget.as_millis().try_into().unwrap_or(u64::MAX),
            samples: *samples,
            p50_ms: milliseconds(times.percentile(0.5)),
            p99_ms: milliseconds(times.percentile(0.99)),
            slowest_stage: slow.max_by_key(|it| it.over_budget()).map(|it| it.name().to_owned()),
            stages: times.stages().iter().map(stage).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slow_in(slow: &str) -> [Duration; STAGES] {
        WRITE_STAGES.map(|stage| Duration::from_millis(if stage == slow { 200 } else { 1 }))
    }

    #[tokio::test(start_paused = true)]
    async fn the_default_budget_follows_the_commit_time_and_a_given_one_stays() {
        for (adds_commit_time, expected) in
            [(true, [(400, 0), (102, 1)]), (false, [(100, 1), (100, 1)])]
        {
            let mut latency = WriteLatency::new(Duration::from_millis(100), adds_commit_time);
            let found = [300, 2].map(|commit_ms| {
                latency.record(&[slow_in("replication")], Duration::from_millis(commit_ms));
                (latency.report().budget_ms, latency.take_counts().bad)
            });
            assert_eq!(found, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_slowest_stage_is_reported_until_its_period_ends() {
        let mut latency = WriteLatency::new(Duration::from_millis(100), false);
        latency.record(&["sync", "none", "queue", "sync"].map(slow_in), Duration::ZERO);
        assert_eq!(latency.take_counts(), Counts { good: 1, bad: 3 });
        for expected in [(4, Some("sync")), (0, None)] {
            tokio::time::advance(STEP).await;
            latency.record(&[], Duration::ZERO);
            let report = latency.report();
            assert_eq!((report.samples, report.slowest_stage.as_deref()), expected);
        }
        assert_eq!(latency.take_counts(), Counts::default());
    }
}
