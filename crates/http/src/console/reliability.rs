//! The alerts, open circuit breakers and budgets of this node.

use mainstay_api::{CircuitBreaker, ErrorBudget, LatencyBudget, Reliability};

use super::{chart::short, html::Html, overview::ago};

/// Renders the report of this node at `now_ms`.
pub(super) fn reliability(html: &mut Html, report: &Reliability, now_ms: u64) {
    html.raw("<section id=\"reliability\"><h2>Breakers and budgets of ")
        .text(&report.node)
        .raw("</h2>");
    for alert in &report.alerts {
        html.raw("<p><strong>Alert for ").text(ago(now_ms, alert.since_ms)).raw(":</strong> ");
        html.text(&alert.summary).raw("</p>");
    }
    breakers(html, &report.breakers);
    html.raw(
        "<div class=\"wide\" tabindex=\"0\"><table><thead><tr><th>Budget</th><th>Objective</th>\
         <th>Now</th></tr></thead><tbody>\n",
    );
    for ErrorBudget { name, objective_percent, remaining_percent, alert, .. } in
        &report.error_budgets
    {
        let now = format!("{:.0} % of the error budget is left", remaining_percent.max(0.0));
        let is_missed = alert.is_some() || *remaining_percent <= 0.0;
        row(html, is_missed, [name, &format!("{objective_percent} %"), &now]);
    }
    for LatencyBudget { name, budget_ms, samples, p99_ms, slowest_stage, .. } in
        &report.latency_budgets
    {
        let now = match (samples, slowest_stage) {
            (0, _) => "no samples".to_owned(),
            (_, None) => format!("p99 {} ms", short(*p99_ms)),
            (_, Some(stage)) => format!("p99 {} ms; slowest stage: {stage}", short(*p99_ms)),
        };
        row(html, *p99_ms > *budget_ms as f64, [name, &format!("{budget_ms} ms"), &now]);
    }
    html.raw("</tbody></table></div></section>\n");
}

fn breakers(html: &mut Html, breakers: &[CircuitBreaker]) {
    let mut open = breakers.iter().filter(|breaker| breaker.state != "closed").peekable();
    if open.peek().is_none() {
        html.raw("<p>No circuit breaker is open.</p>");
    }
    for breaker in open {
        html.raw("<p><strong>The breaker ").text(&breaker.name).raw(" is ");
        html.text(breaker.state.replace('_', " ")).raw(":</strong> ");
        html.text(breaker.last_error.as_ref().unwrap_or(&breaker.target)).raw("</p>");
    }
}

fn row(html: &mut Html, is_missed: bool, [name, objective, now]: [&str; 3]) {
    html.raw(if is_missed { "<tr class=\"fail\"><th>" } else { "<tr><th>" }).text(name);
    html.raw("</th><td>").text(objective).raw("</td><td>").text(now).raw("</td></tr>\n");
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
            let mut html = Html::default();
            breakers(&mut html, &[breaker]);
            html.finish()
        };
        assert_eq!(shown("closed"), "<p>No circuit breaker is open.</p>");
        assert_eq!(
            shown("half_open"),
            "<p><strong>The breaker archive is half open:</strong> &lt;away&gt;</p>"
        );
    }
}
