//! The canary's metrics for Prometheus. `docs/reference/metrics.md` lists them.

use parking_lot::Mutex;
use prometheus_client::{
    encoding::text::encode,
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::{Metric, Registry},
};

use crate::canary::report::{Check, NodeReport, RoundReport, RoundResult};

type Labels = Vec<(&'static str, String)>;

/// The metrics of all rounds so far.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    rounds: Family<Labels, Counter>,
    violations: Family<Labels, Counter>,
    last_passed: Gauge,
    errors: Family<Labels, Counter>,
    last_success: Family<Labels, Gauge>,
    latency: Family<Labels, Histogram>,
    /// The members that have series.
    members: Mutex<Vec<String>>,
}

impl Default for Metrics {
    fn default() -> Self {
        fn add<M: Metric + Clone>(registry: &mut Registry, name: &str, help: &str, metric: M) -> M {
            registry.register(name, help, metric.clone());
            metric
        }
        let mut registry = Registry::with_prefix("mainstay_canary");
        let to = &mut registry;
        // From 0.5 ms to 8 s.
        let histogram: fn() -> Histogram = || Histogram::new(exponential_buckets(0.000_5, 2.0, 15));
        let metrics = Self {
            rounds: add(
                to,
                "rounds",
                "The canary's rounds of checks, by result",
                Family::default(),
            ),
            violations: add(
                to,
                "violations",
                "Broken guarantees that the canary has found, by check",
                Family::default(),
            ),
            last_passed: add(
                to,
                "last_passed_timestamp_seconds",
                "When all of the canary's checks last passed on all members; 0 if never",
                Gauge::default(),
            ),
            errors: add(to, "errors", "The canary's failed requests, by member", Family::default()),
            last_success: add(
                to,
                "last_success_timestamp_seconds",
                "When one of the canary's checks last passed on a member; 0 if never",
                Family::default(),
            ),
            latency: add(
                to,
                "request_duration_seconds",
                "The latency of the canary's successful requests, by member",
                Family::new_with_constructor(histogram),
            ),
            members: Mutex::default(),
            registry,
        };
        for result in RoundResult::ALL {
            metrics.rounds.get_or_create_owned(&label("result", result.as_str()));
        }
        for check in Check::ALL {
            metrics.violations.get_or_create_owned(&label("check", check.as_str()));
        }
        metrics
    }
}

impl Metrics {
    /// Adds a round, and removes the series of nodes that are no members any more.
    pub fn add(&self, round: &RoundReport) {
        let seconds = i64::try_from(round.at_ms / 1_000).unwrap_or(i64::MAX);
        self.rounds.get_or_create(&label("result", round.result().as_str())).inc();
        if round.result() == RoundResult::Passed {
            self.last_passed.set(seconds);
        }
        for finding in &round.violations {
            self.violations.get_or_create(&label("check", finding.check.as_str())).inc();
        }
        round.nodes.iter().for_each(|node| self.add_node(node, seconds));
        let present: Vec<String> = round.nodes.iter().map(|node| node.name.clone()).collect();
        let mut members = self.members.lock();
        members.iter().filter(|name| !present.contains(name)).for_each(|name| self.remove(name));
        *members = present;
    }

    /// The page for a scrape, in the OpenMetrics text format.
    pub(crate) fn page(&self) -> String {
        let mut page = String::new();
        encode(&mut page, &self.registry).expect("a string takes any text");
        page
    }

    fn add_node(&self, node: &NodeReport, seconds: i64) {
        self.errors.get_or_create(&label("node", &node.name)).inc_by(node.errors);
        for check in Check::ALL {
            let labels = of_node(&node.name, "check", check.as_str());
            let last_success = self.last_success.get_or_create(&labels);
            if node.passed.contains(&check) {
                last_success.set(seconds);
            }
        }
        for (operation, latencies) in [("read", &node.reads), ("write", &node.writes)] {
            let labels = of_node(&node.name, "operation", operation);
            let histogram = self.latency.get_or_create(&labels);
            latencies.iter().for_each(|latency| histogram.observe(latency.as_secs_f64()));
        }
    }

    fn remove(&self, node: &str) {
        self.errors.remove(&label("node", node));
        for check in Check::ALL {
            self.last_success.remove(&of_node(node, "check", check.as_str()));
        }
        for operation in ["read", "write"] {
            self.latency.remove(&of_node(node, "operation", operation));
        }
    }
}

fn label(name: &'static str, value: &str) -> Labels {
    vec![(name, value.to_owned())]
}

fn of_node(node: &str, name: &'static str, value: &str) -> Labels {
    [label("node", node), label(name, value)].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_present_members_have_series_and_only_passed_checks_a_time() {
        let round = |name: &str| {
            let passed = vec![Check::Watches];
            let node = NodeReport { name: name.to_owned(), passed, ..NodeReport::default() };
            RoundReport { at_ms: 7_000, nodes: vec![node], ..RoundReport::default() }
        };
        let metrics = Metrics::default();
        metrics.add(&round("gone"));
        metrics.add(&round("n\"1"));
        let page = metrics.page();
        assert!(!page.contains("gone"), "{page}");
        for line in [
            r#"rounds_total{result="partial"} 2"#,
            r#"violations_total{check="leases"} 0"#,
            "last_passed_timestamp_seconds 0",
            r#"last_success_timestamp_seconds{node="n\"1",check="watches"} 7"#,
            r#"last_success_timestamp_seconds{node="n\"1",check="leases"} 0"#,
        ] {
            assert!(page.contains(&format!("\nmainstay_canary_{line}\n")), "{line}: {page}");
        }
    }
}
