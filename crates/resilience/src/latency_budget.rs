//! A latency budget: how long requests take, and which stage spends the time.
//!
//! A request passes several stages, such as waiting in a queue, writing the log and applying the
//! entry. The caller measures the time in each; this keeps their distributions. When a request
//! exceeds its budget, it is counted for the stage that took the longest, so a report says not only
//! that requests are slow but where.
//!
//! The percentiles have two significant digits (HdrHistogram) and cover the time since the last
//! [`LatencyBudget::clear`]. It reads no clock, and it cancels nothing: a deadline does that.

use std::time::Duration;

use hdrhistogram::Histogram;

/// The longest time that is recorded; longer ones count as this one.
const TIME_MAX: Duration = Duration::from_mins(1);

/// The latency of requests that pass `STAGES` stages.
#[derive(Debug, Clone)]
pub struct LatencyBudget<const STAGES: usize> {
    budget: Duration,
    total: Histogram<u32>,
    stages: [Stage; STAGES],
}

/// The latency of one stage.
#[derive(Debug, Clone)]
pub struct Stage {
    name: &'static str,
    times: Histogram<u32>,
    over_budget: u64,
}

impl<const STAGES: usize> LatencyBudget<STAGES> {
    /// A budget for each request, and the names of the stages it passes.
    #[must_use]
    pub fn new(budget: Duration, stages: [&'static str; STAGES]) -> Self {
        let stages = stages.map(|name| Stage { name, times: histogram(), over_budget: 0 });
        Self { budget, total: histogram(), stages }
    }

    /// Changes the budget for the requests that are recorded from now on.
    pub const fn set_budget(&mut self, budget: Duration) {
        self.budget = budget;
    }

    /// Records the time that a request spent in each stage. If it exceeded its budget, returns the
    /// name of the stage that took the longest.
    #[inline]
    pub fn record(&mut self, times: [Duration; STAGES]) -> Option<&'static str> {
        let mut total = Duration::ZERO;
        let mut longest = 0;
        for (at, time) in times.into_iter().enumerate() {
            total = total.saturating_add(time);
            longest = if time > times[longest] { at } else { longest };
            self.stages[at].times.saturating_record(micros(time));
        }
        self.total.saturating_record(micros(total));
        if total <= self.budget {
            return None;
        }
        let stage = self.stages.get_mut(longest)?;
        stage.over_budget += 1;
        Some(stage.name)
    }

    /// The time within which this share of the requests was served, for instance 0.99.
    #[must_use]
    pub fn percentile(&self, share: f64) -> Duration {
        percentile(&self.total, share)
    }

    /// The stages, in the order in which requests pass them.
    #[must_use]
    pub const fn stages(&self) -> &[Stage; STAGES] {
        &self.stages
    }

    /// Forgets all requests, to start a new period.
    pub fn clear(&mut self) {
        self.total.reset();
        for stage in &mut self.stages {
            stage.times.reset();
            stage.over_budget = 0;
        }
    }
}

impl Stage {
    /// The name of the stage.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// The time within which this share of the requests passed the stage.
    #[must_use]
    pub fn percentile(&self, share: f64) -> Duration {
        percentile(&self.times, share)
    }

    /// The number of requests that exceeded their budget and took the longest in this stage.
    #[must_use]
    pub const fn over_budget(&self) -> u64 {
        self.over_budget
    }
}

fn histogram() -> Histogram<u32> {
    Histogram::new_with_max(micros(TIME_MAX), 2).expect("a range of a minute with two digits")
}

fn percentile(times: &Histogram<u32>, share: f64) -> Duration {
    Duration::from_micros(times.value_at_quantile(share))
}

#[inline]
const fn micros(time: Duration) -> u64 {
    time.as_secs().saturating_mul(1_000_000).saturating_add(time.subsec_micros() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn budget() -> LatencyBudget<3> {
        LatencyBudget::new(MS * 100, ["queue", "log", "apply"])
    }

    #[test]
    fn a_slow_request_names_the_stage_that_took_the_longest() {
        let mut budget = budget();
        assert_eq!(budget.record([MS * 10, MS * 80, MS * 10]), None);
        assert_eq!(budget.record([MS * 11, MS * 80, MS * 10]), Some("log"));
        assert_eq!(budget.record([MS * 101, MS, MS]), Some("queue"));
        assert_eq!(budget.record([Duration::MAX; 3]), Some("queue"));
        assert_eq!(budget.stages().each_ref().map(Stage::over_budget), [2, 1, 0]);
    }

    #[test]
    fn percentiles_are_accurate_to_one_per_cent() {
        let mut budget = budget();
        for count in 1..=1_000 {
            budget.record([MS * count, MS * 7, Duration::ZERO]);
        }
        let near = |time: Duration, ms: f64| (time.as_secs_f64() * 1_000.0 / ms - 1.0).abs() < 0.01;
        let [queue, log, apply] = budget.stages();
        assert!(near(queue.percentile(0.5), 500.0) && near(queue.percentile(0.99), 990.0));
        assert!(near(log.percentile(0.5), 7.0));
        assert_eq!(apply.percentile(1.0), Duration::ZERO);
        assert!(near(budget.percentile(0.5), 507.0));
    }

    #[test]
    fn a_new_period_begins_without_requests() {
        let mut budget = budget();
        budget.record([MS * 200; 3]);
        budget.clear();
        assert_eq!(budget.percentile(0.99), Duration::ZERO);
        assert!(budget.stages().iter().all(|stage| stage.over_budget() == 0));
    }

    #[test]
    fn a_budget_without_stages_is_never_exceeded() {
        assert_eq!(LatencyBudget::new(MS, []).record([]), None);
    }
}
