//! The alerts, open circuit breakers and budgets of this node.

use mainstay_api::{CircuitBreaker, ErrorBudget, LatencyBudget, Reliability};
use maud::{Markup, html};

use super::{
    chart::short,
    layout::{ago, table},
};

/// Renders the report of this node at `now_ms`.
pub(super) fn reliability(report: &Reliability, now_ms: u64) -> Markup {
    let rows = html! {
        @for budget in &report.error_budgets { (error_budget(budget)) }
        @for budget in &report.latency_budgets { (latency_budget(budget)) }
    };
    html! {
        section id="reliability" {
            h2 { "Breakers and budgets of " (report.node) }
            @for alert in &report.alerts {
                p { strong { "Alert for " (ago(now_ms, alert.since_ms)) ":" } " " (alert.summary) }
            }
            (breakers(&report.breakers))
            (table(None, &["Budget", "Objective", "Now"], rows))
        }
    }
}

fn error_budget(budget: &ErrorBudget) -> Markup {
    let ErrorBudget { name, objective_percent, remaining_percent, alert, .. } = budget;
    let now = format!("{:.0} % of the error budget is left", remaining_percent.max(0.0));
    let is_missed = alert.is_some() || *remaining_percent <= 0.0;
    row(is_missed, [name, &format!("{objective_percent} %"), &now])
}

fn latency_budget(budget: &LatencyBudget) -> Markup {
    let LatencyBudget { name, budget_ms, samples, p99_ms, slowest_stage, .. } = budget;
    let now = match (samples, slowest_stage) {
        (0, _) => "no samples".to_owned(),
        (_, None) => format!("p99 {} ms", short(*p99_ms)),
        (_, Some(stage)) => format!("p99 {} ms; slowest stage: {stage}", short(*p99_ms)),
    };
    row(*p99_ms > *budget_ms as f64, [name, &format!("{budget_ms} ms"), &now])
}

fn row(is_missed: bool, [name, objective, now]: [&str; 3]) -> Markup {
    html! { tr class=[is_missed.then_some("fail")] { th { (name) } td { (objective) } td { (now) } } }
}

fn breakers(breakers: &[CircuitBreaker]) -> Markup {
    let open: Vec<_> = breakers.iter().filter(|breaker| breaker.state != "closed").collect();
    html! {
        @if open.is_empty() { p { "No circuit breaker is open." } }
        @for CircuitBreaker { name, state, last_error, target, .. } in open {
            p {
                strong { "The breaker " (name) " is " (state.replace('_', " ")) ":" }
                " " (last_error.as_ref().unwrap_or(target))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_breakers_that_are_not_closed_are_shown_with_their_error() {
        let shown = |state: &str| {
            let (name, last_error) = ("archive".to_owned(), Some("<away>".to_owned()));
            let breaker =
                CircuitBreaker { name, state: state.to_owned(), last_error, ..Default::default() };
            breakers(&[breaker]).into_string()
        };
        assert_eq!(shown("closed"), "<p>No circuit breaker is open.</p>");
        assert_eq!(
            shown("half_open"),
            "<p><strong>The breaker archive is half open:</strong> &lt;away&gt;</p>"
        );
    }
}
