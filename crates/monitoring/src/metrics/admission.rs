//! Metrics of admission: what the limits of this node let in, delay and refuse.

use std::fmt;

use mainstay_service::{LimitCounts, QueueLoad};

use super::{collector::NodeMetricsCollector, page::MetricsEncoder};

impl NodeMetricsCollector {
    pub(super) fn admission(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let load = self.service.load();
        page.counters(&[
            ("mainstay_admission_admitted", "Requests that were admitted", load.admitted),
            ("mainstay_admission_urgent", "Requests that took the urgent lane", load.urgent),
            ("mainstay_degraded_answers", "Reads answered from a stale copy", load.degraded),
            ("mainstay_spans_dropped", "Spans that found their buffer full", load.spans_dropped),
        ])?;
        let mut by_limit = |name, help, count: fn(&LimitCounts) -> u64| {
            let counts = load.limits.iter().map(|it| ([("limit", it.limit.to_owned())], count(it)));
            page.labelled_counter((name, help), counts)
        };
        by_limit("mainstay_admission_refused", "Requests that a limit refused", |it| it.refused)?;
        by_limit("mainstay_admission_delayed", "Requests that a limit delayed", |it| it.delayed)?;
        let help = "Requests that a limit would have acted on";
        by_limit("mainstay_admission_observed", help, |it| it.observed)?;
        let mut by_kind = |name, help, count: fn(&QueueLoad) -> u64| {
            let kinds = [("read", &load.reads), ("write", &load.writes)];
            let counts = kinds.map(|(kind, it)| ([("kind", kind.to_owned())], count(it) as f64));
            page.labelled_gauge((name, help), counts)
        };
        by_kind("mainstay_admission_running", "Requests that have a place", |it| it.running)?;
        by_kind("mainstay_admission_waiting", "Requests that wait for one", |it| it.waiting)?;
        by_kind("mainstay_admission_places", "Requests that may run at once", |it| it.slots)?;
        by_kind("mainstay_admission_clients", "Clients that share the places", |it| it.clients)?;
        let help = "Memory that admission counts as used";
        page.gauges(&[("mainstay_memory_accounted_bytes", help, load.memory_bytes)])?;
        let Some(limit) = load.memory_bytes_max else { return Ok(()) };
        page.gauges(&[("mainstay_memory_limit_bytes", "Memory that the node may use", limit)])
    }
}
