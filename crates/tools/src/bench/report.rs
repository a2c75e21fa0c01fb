//! The counters of a measurement, and the report as text and JSON.

use std::{collections::BTreeMap, time::Duration};

use hdrhistogram::Histogram;

use crate::bench::plan::LoadPlan;

/// The largest latency of the histogram; it records from 1 µs on, with three significant digits.
const LATENCY_US_MAX: u64 = 120_000_000;
const DIGITS: u8 = 3;
/// The latencies in a report, by their names.
const QUANTILES: [(&str, f64); 5] =
    [("p50", 0.5), ("p95", 0.95), ("p99", 0.99), ("p99.9", 0.999), ("max", 1.0)];
/// CPU time is reported per this many operations.
const OPERATIONS: f64 = 100_000.0;

/// The counters that the clients update.
#[derive(Debug)]
pub(crate) struct LoadCounters {
    latency_us: Histogram<u64>,
    errors: BTreeMap<String, u64>,
    /// Conditional writes whose condition held.
    committed: u64,
    conflicts: u64,
}

impl Default for LoadCounters {
    fn default() -> Self {
        let latency_us = Histogram::new_with_bounds(1, LATENCY_US_MAX, DIGITS)
            .expect("the bounds are constants that a histogram takes");
        Self { latency_us, errors: BTreeMap::new(), committed: 0, conflicts: 0 }
    }
}

impl LoadCounters {
    /// Counts a successful operation.
    pub(crate) fn done(&mut self, latency: Duration) {
        self.latency_us.saturating_record(u64::try_from(latency.as_micros()).unwrap_or(u64::MAX));
    }

    /// Counts a conditional write, whether its condition held or not.
    pub(crate) const fn conditional(&mut self, is_committed: bool) {
        if is_committed {
            self.committed += 1;
        } else {
            self.conflicts += 1;
        }
    }

    /// Counts an operation that failed.
    pub(crate) fn failed(&mut self, why: String) {
        *self.errors.entry(why).or_default() += 1;
    }

    pub(crate) fn operations(&self) -> u64 {
        self.latency_us.len()
    }

    #[expect(clippy::cast_precision_loss, reason = "latencies are far below 52 bits")]
    fn latency_ms(&self, quantile: f64) -> f64 {
        self.latency_us.value_at_quantile(quantile) as f64 / 1_000.0
    }
}

/// The result of the check after a load of `--mode checked`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LostWriteCheck {
    pub(crate) acknowledged: u64,
    /// Acknowledged writes whose keys are missing.
    pub(crate) lost: u64,
    /// Keys that were written more than once.
    pub(crate) took_effect_twice: u64,
}

/// The outcome of a measurement.
pub struct Report {
    plan: LoadPlan,
    counters: LoadCounters,
    elapsed: Duration,
    cpu: Duration,
    pub(crate) checked: Option<LostWriteCheck>,
    /// The events of acknowledged writes that no watcher got.
    pub(crate) missing: Option<u64>,
    /// The operations that ran beside the measured ones, by their name.
    pub(crate) beside: Vec<(&'static str, LoadCounters)>,
}

impl Report {
    pub(crate) const fn new(
        plan: LoadPlan,
        counters: LoadCounters,
        elapsed: Duration,
        cpu: Duration,
    ) -> Self {
        Self { plan, counters, elapsed, cpu, checked: None, missing: None, beside: Vec::new() }
    }

    /// The number of operations that got a response.
    pub fn operations(&self) -> u64 {
        self.counters.operations()
    }

    /// Whether an acknowledged write was lost, or a write took effect twice.
    pub fn is_broken(&self) -> bool {
        self.checked.is_some_and(|checked| checked.lost + checked.took_effect_twice > 0)
    }

    fn errors(&self) -> u64 {
        self.counters.errors.values().sum()
    }

    #[expect(clippy::cast_precision_loss, reason = "a rate needs no more than 52 bits")]
    fn throughput(&self) -> f64 {
        self.operations() as f64 / self.elapsed.as_secs_f64().max(f64::MIN_POSITIVE)
    }

    #[expect(clippy::cast_precision_loss, reason = "a mean needs no more than 52 bits")]
    fn cpu_seconds_per_100_000(&self) -> f64 {
        self.cpu.as_secs_f64() * OPERATIONS / self.operations().max(1) as f64
    }

    fn latency_ms(&self, quantile: f64) -> f64 {
        self.counters.latency_ms(quantile)
    }

    /// The report for people.
    pub fn text(&self) -> String {
        let LoadPlan { clients, value_size, keys, endpoints, .. } = &self.plan;
        let mut text = format!(
            "{}: clients {clients}, endpoints {}, values of {value_size} B, {keys} keys, {:.1} s\n",
            self.plan.mode.name(),
            endpoints.len(),
            self.elapsed.as_secs_f64(),
        );
        let mut push = |name: &str, line: String| text += &format!("  {name:<11} {line}\n");
        let (rate, done, failed) = (self.throughput(), self.operations(), self.errors());
        push("throughput", format!("{rate:.0} per second ({done} done, {failed} failed)"));
        let latencies = QUANTILES.map(|(name, it)| format!("{name} {:.2}", self.latency_ms(it)));
        push("latency ms", latencies.join("  "));
        let LoadCounters { committed, conflicts, errors, .. } = &self.counters;
        if committed + conflicts > 0 {
            let line = format!("{committed} committed, {conflicts} lost to another writer");
            push("conditional", line);
        }
        for (name, counters) in &self.beside {
            let (done, p99) = (counters.operations(), counters.latency_ms(0.99));
            push(name, format!("{done} done, p99 {p99:.2} ms"));
        }
        let (cpu, per_100_000) = (self.cpu.as_secs_f64(), self.cpu_seconds_per_100_000());
        push("own CPU", format!("{cpu:.2} s, {per_100_000:.2} s for 100,000"));
        if let Some(LostWriteCheck { acknowledged, lost, took_effect_twice }) = self.checked {
            let line =
                format!("{acknowledged} acknowledged, {lost} lost, {took_effect_twice} done twice");
            push("checked", line);
        }
        if let Some(missing @ 1..) = self.missing {
            push("missing", format!("{missing} events"));
        }
        for (why, count) in errors {
            push("failed", format!("{count} x {why}"));
        }
        text.truncate(text.trim_end().len());
        text
    }

    /// The report for programs.
    pub fn json(&self) -> serde_json::Value {
        let latencies = QUANTILES.map(|(name, it)| (name.replace('.', "_"), self.latency_ms(it)));
        let mut json = serde_json::json!({
            "mode": self.plan.mode.name(),
            "clients": self.plan.clients,
            "endpoints": self.plan.endpoints.len(),
            "value_bytes": self.plan.value_size,
            "keys": self.plan.keys,
            "seconds": self.elapsed.as_secs_f64(),
            "operations": self.operations(),
            "throughput": self.throughput(),
            "latency_ms": serde_json::Value::from_iter(latencies),
            "committed": self.counters.committed,
            "conflicts": self.counters.conflicts,
            "failed": self.errors(),
            "errors": self.counters.errors,
            "cpu_seconds": self.cpu.as_secs_f64(),
            "cpu_seconds_per_100000": self.cpu_seconds_per_100_000(),
        });
        if let Some(missing) = self.missing {
            json["missing"] = missing.into();
        }
        for (name, counters) in &self.beside {
            json[*name] = counters.operations().into();
            json[format!("{name}_p99_ms")] = counters.latency_ms(0.99).into();
        }
        if let Some(checked) = self.checked {
            json["acknowledged"] = checked.acknowledged.into();
            json["lost"] = checked.lost.into();
            json["took_effect_twice"] = checked.took_effect_twice.into();
        }
        json
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::{LoadMode, TargetApi, WatchLoadOptions};

    fn report() -> Report {
        let plan = LoadPlan {
            mode: LoadMode::Cas,
            api: TargetApi::Native,
            net: std::sync::Arc::new(mainstay_world::RealNet),
            credentials: None,
            endpoints: vec!["a:1".parse().expect("an endpoint")],
            clients: 8,
            connections: 1,
            threads: 1,
            watches: WatchLoadOptions::default(),
            value_size: 256,
            keys: 100,
            duration: Duration::from_secs(2),
            warm_up: Duration::ZERO,
            rate: None,
            timeout: Duration::from_secs(5),
        };
        let mut counters = LoadCounters::default();
        for us in 1..=1_000 {
            counters.done(Duration::from_micros(us * 10));
        }
        counters.conditional(true);
        counters.conditional(false);
        counters.failed("503 no_leader".to_owned());
        Report::new(plan, counters, Duration::from_secs(2), Duration::from_millis(30))
    }

    #[test]
    fn the_text_report_has_rate_latency_errors_and_cpu() {
        let text = report().text();
        assert!(text.starts_with("cas: clients 8, endpoints 1, values of 256 B"), "{text}");
        assert!(text.contains("500 per second (1000 done, 1 failed)"), "{text}");
        assert!(text.contains("p50 5.00  p95 9.50"), "{text}");
        assert!(text.contains("1 committed, 1 lost to another writer"), "{text}");
        assert!(text.contains("0.03 s, 3.00 s for 100,000"), "{text}");
        assert!(text.contains("1 x 503 no_leader"), "{text}");
        assert!(text.lines().all(|line| line.chars().count() <= 100), "{text}");
    }

    #[test]
    fn the_json_report_has_the_same_figures() {
        let json = report().json();
        assert_eq!(json["mode"], "cas");
        assert_eq!(json["operations"], 1000);
        assert_eq!(json["throughput"], 500.0);
        let p50 = json["latency_ms"]["p50"].as_f64().expect("a number");
        assert!((4.99..5.01).contains(&p50), "{p50}");
        assert_eq!(json["errors"]["503 no_leader"], 1);
        assert_eq!(json["cpu_seconds"], 0.03);
    }
}
