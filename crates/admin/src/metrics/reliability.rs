//! The metrics of alerts, health checks, budgets, circuit breakers and warnings.

use mainstay_api::{CircuitBreaker, ErrorBudget, LatencyBudget, SlowPart, Urgency};
use mainstay_monitoring::RESOURCES;

use super::page::{Page, seconds};
use crate::node::Node;

pub(super) fn write(node: &Node, page: &mut Page<'_>) {
    let report = node.reliability.report();
    let firing = report.alerts.len() as u64;
    page.gauge("mainstay_alerts_firing", "Alerts that this node raises", firing);
    page.parts(report.monitor.uptime.iter().map(|it| ([("window", it.window.clone())], it)));
    if let Some(last) = report.monitor.checks.first() {
        page.part(last);
        let help = "Whether the last health check passed";
        page.gauge("mainstay_health_check_passed", help, f64::from(last.failure.is_none()));
    }
    error_budgets(node, &report.error_budgets, page);
    latency_budgets(&report.latency_budgets, page);
    breakers(&report.breakers, page);
    warnings(node, page);
}

fn error_budgets(node: &Node, budgets: &[ErrorBudget], page: &mut Page<'_>) {
    let label = |budget: &ErrorBudget| ("budget", budget.name.clone());
    page.parts(budgets.iter().map(|budget| ([label(budget)], budget)));
    page.parts(budgets.iter().flat_map(|budget| {
        budget.burn_rates.iter().map(|it| ([label(budget), ("window", it.window.clone())], it))
    }));
    let burning = budgets.iter().flat_map(|budget| {
        [Urgency::Page, Urgency::Ticket].map(|urgency| {
            let burns = budget.alert().as_ref() == Some(&urgency);
            ([label(budget), ("urgency", urgency.to_string())], burns.into())
        })
    });
    let help = "Whether an error budget is draining so fast that somebody must act";
    page.gauges(("mainstay_error_budget_burning", help), burning);
    // The shipped alert and the dashboard use these, so that they agree with the budgets on what a
    // failed request is.
    let requests = node.reliability.counted_requests().into_iter().flat_map(|(budget, counts)| {
        [("good", counts.good), ("bad", counts.bad)].map(|(result, count)| {
            ([("budget", budget.to_string()), ("result", result.to_owned())], count)
        })
    });
    let help = "Requests that an error budget has counted, by whether they met its objective";
    page.counters(("mainstay_error_budget_requests", help), requests);
}

fn latency_budgets(budgets: &[LatencyBudget], page: &mut Page<'_>) {
    let label = |budget: &LatencyBudget| ("kind", budget.name.clone());
    page.parts(budgets.iter().map(|budget| ([label(budget)], budget)));
    page.parts(budgets.iter().flat_map(|budget| {
        budget.stages.iter().map(|stage| ([label(budget), ("stage", stage.name.clone())], stage))
    }));
}

fn breakers(breakers: &[CircuitBreaker], page: &mut Page<'_>) {
    let label = |breaker: &CircuitBreaker| ("dependency", breaker.name.clone());
    page.parts(breakers.iter().map(|breaker| ([label(breaker)], breaker)));
    let open = breakers.iter().map(|it| ([label(it)], it.open_for_ms.is_some().into()));
    let help = "Whether calls to a dependency, such as the archive or a webhook, are suspended";
    page.gauges(("mainstay_circuit_breaker_open", help), open);
    let calls = breakers.iter().flat_map(|it| {
        [("succeeded", it.succeeded), ("failed", it.failed), ("rejected", it.rejected)]
            .map(|(result, count)| ([label(it), ("result", result.to_owned())], count))
    });
    page.counters(
        (
            "mainstay_dependency_calls",
            "Calls to the archive, a webhook or the trace collector, by result",
        ),
        calls,
    );
}

fn warnings(node: &Node, page: &mut Page<'_>) {
    let warnings = node.reliability.warnings(&node.replica, &node.cluster);
    let status = node.cluster.status();
    let slow = [SlowPart::Disk, SlowPart::Links].map(|part| {
        let is_slow = warnings.slow.iter().any(|it| it.id == status.node_id && it.part() == part);
        ([("part", part.to_string())], f64::from(is_slow))
    });
    let help =
        "Whether this voter's disk or links have become much slower than those of the others";
    page.gauges(("mainstay_slow", help), slow);
    let left = RESOURCES.map(|resource| {
        let forecast = warnings.forecasts.iter().find(|it| it.resource() == resource);
        let left = forecast.map_or(f64::INFINITY, |it| seconds(it.runs_out_in_ms));
        ([("resource", resource.to_string())], left)
    });
    let help =
        "The time until a resource runs out at the current rate; infinite if its use does not grow";
    page.gauges(("mainstay_runs_out_in_seconds", help), left);
    let Some(zone) = warnings.preferred_zone else { return };
    let leader = status.leader.and_then(|leader| status.members.get(&leader));
    let is_there = leader.is_some_and(|leader| leader.record.zone == zone);
    let help = "Whether the leader is in the zone that this node prefers";
    page.gauge("mainstay_leader_in_preferred_zone", help, is_there);
}
