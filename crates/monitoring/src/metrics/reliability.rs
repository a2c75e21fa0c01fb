//! Metrics of alerts, health checks, budgets and circuit breakers: the numbers of `GET
//! /reliability`.

use std::fmt;

use mainstay_api::{
    BudgetKind, CircuitBreaker, ErrorBudget, HealthMonitor, LatencyBudget, Urgency,
};
use mainstay_resilience::Counts;

use super::{collector::NodeMetricsCollector, page::MetricsEncoder};

impl NodeMetricsCollector {
    pub(super) fn reliability(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let report = self.reliability.report();
        let firing = report.alerts.len() as u64;
        page.gauges(&[("mainstay_alerts_firing", "Alerts that this node raises", firing)])?;
        checks(page, &report.monitor)?;
        error_budgets(page, &report.error_budgets)?;
        let recorded = self.reliability.state().ledger.recorded();
        counted_requests(page, &recorded)?;
        latency_budgets(page, &report.latency_budgets)?;
        breakers(page, &report.breakers)
    }
}

fn checks(page: &mut MetricsEncoder<'_>, monitor: &HealthMonitor) -> fmt::Result {
    let uptime = monitor.uptime.iter();
    page.labelled_gauge(
        ("mainstay_uptime_ratio", "Share of the health checks that passed"),
        uptime.filter_map(|it| Some(([("window", it.window.clone())], it.percent? / 100.0))),
    )?;
    let Some(last) = monitor.checks.first() else { return Ok(()) };
    page.float_gauges(&[
        (
            "mainstay_health_check_passed",
            "Whether the last health check passed",
            last.failure.is_none().into(),
        ),
        ("mainstay_health_check_duration_seconds", "How long it took", last.took_ms / 1_000.0),
    ])
}

fn error_budgets(page: &mut MetricsEncoder<'_>, budgets: &[ErrorBudget]) -> fmt::Result {
    let label = |budget: &ErrorBudget| ("budget", budget.name.clone());
    page.labelled_gauge(
        ("mainstay_error_budget_objective_ratio", "Share of the requests that should be good"),
        budgets.iter().map(|budget| ([label(budget)], budget.objective_percent / 100.0)),
    )?;
    page.labelled_gauge(
        ("mainstay_error_budget_remaining_ratio", "Share of the budget of 30 days that is left"),
        budgets.iter().map(|budget| ([label(budget)], budget.remaining_percent / 100.0)),
    )?;
    page.labelled_gauge(
        ("mainstay_error_budget_burn_rate", "How fast the budget is spent; at 1 it lasts 30 days"),
        budgets.iter().flat_map(|budget| {
            let rates = budget.burn_rates.iter();
            rates.map(|burn| ([label(budget), ("window", burn.window.clone())], burn.rate))
        }),
    )?;
    page.labelled_gauge(
        ("mainstay_error_budget_burning", "Whether the burn rates call for a page or a ticket"),
        budgets.iter().flat_map(|budget| {
            [Urgency::Page, Urgency::Ticket].map(|urgency| {
                let burns = budget.alert().as_ref() == Some(&urgency);
                ([label(budget), ("urgency", urgency.to_string())], burns.into())
            })
        }),
    )
}

/// The shipped alert and the dashboard use these, so that they agree with the budgets on what a failed
/// request is.
fn counted_requests(
    page: &mut MetricsEncoder<'_>,
    budgets: &[(BudgetKind, Counts)],
) -> fmt::Result {
    page.labelled_counter(
        ("mainstay_error_budget_requests", "Requests that a budget has counted as good or bad"),
        budgets.iter().flat_map(|(budget, counts)| {
            [("good", counts.good), ("bad", counts.bad)].map(|(result, count)| {
                ([("budget", budget.to_string()), ("result", result.to_owned())], count)
            })
        }),
    )
}

fn latency_budgets(page: &mut MetricsEncoder<'_>, budgets: &[LatencyBudget]) -> fmt::Result {
    let label = |budget: &LatencyBudget| ("kind", budget.name.clone());
    page.labelled_gauge(
        ("mainstay_latency_budget_seconds", "The time that a request may take"),
        budgets.iter().map(|budget| ([label(budget)], budget.budget_ms as f64 / 1_000.0)),
    )?;
    let stages = budgets.iter().flat_map(|budget| {
        budget.stages.iter().map(|stage| ([label(budget), ("stage", stage.name.clone())], stage))
    });
    page.labelled_gauge(
        ("mainstay_latency_stage_p99_seconds", "99th percentile of a stage, over 5 to 10 minutes"),
        stages.clone().map(|(labels, stage)| (labels, stage.p99_ms / 1_000.0)),
    )?;
    page.labelled_gauge(
        ("mainstay_latency_stage_over_budget", "Slow samples of that time, by their longest stage"),
        stages.map(|(labels, stage)| (labels, stage.over_budget as f64)),
    )
}

fn breakers(page: &mut MetricsEncoder<'_>, breakers: &[CircuitBreaker]) -> fmt::Result {
    let label = |breaker: &CircuitBreaker| ("dependency", breaker.name.clone());
    page.labelled_gauge(
        ("mainstay_circuit_breaker_open", "Whether calls to a dependency are suspended"),
        breakers.iter().map(|it| ([label(it)], it.open_for_ms.is_some().into())),
    )?;
    page.labelled_counter(
        ("mainstay_circuit_breaker_opened", "How often a circuit breaker has opened"),
        breakers.iter().map(|it| ([label(it)], it.opened)),
    )?;
    page.labelled_counter(
        ("mainstay_dependency_calls", "Calls to a dependency"),
        breakers.iter().flat_map(|it| {
            [("succeeded", it.succeeded), ("failed", it.failed), ("rejected", it.rejected)]
                .map(|(result, count)| ([label(it), ("result", result.to_owned())], count))
        }),
    )?;
    page.labelled_gauge(
        ("mainstay_dependency_calls_running", "Places in use in the bulkhead of a dependency"),
        breakers.iter().map(|it| ([label(it)], it.running.into())),
    )?;
    page.labelled_counter(
        ("mainstay_dependency_dropped", "Notifications or spans that were given up"),
        breakers.iter().map(|it| ([label(it)], it.dropped)),
    )
}
