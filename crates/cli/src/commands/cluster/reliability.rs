//! `mainstay reliability`: the uptime, budgets, circuit breakers and alerts of every member.

use clap::{Args, Subcommand, ValueEnum};
use mainstay_client::{CircuitBreaker, Client, ForcedBreakerState, Reliability};

use crate::{
    commands::cluster::each_member::PerMemberResults,
    exit::Exit,
    output::{Output, format::show_time, stdio, table::Table},
};

#[derive(Debug, Args)]
#[command(after_help = "Exit code 1 says that an alert fires, or that a member did not answer.")]
pub(crate) struct ReliabilityArguments {
    /// Only this member [default: all]
    #[arg(long, global = true, value_name = "NAME")]
    node: Option<String>,
    #[command(subcommand)]
    command: Option<ReliabilityCommand>,
}

#[derive(Debug, Subcommand)]
enum ReliabilityCommand {
    /// Close a circuit breaker, so that calls to its dependency resume immediately
    Reset {
        /// The breaker: archive, traces, webhook-1 and so on
        breaker: String,
        /// Keep it in this state until the next reset or restart
        #[arg(long, value_enum, value_name = "STATE")]
        hold: Option<ForcedStateArgument>,
    },
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum ForcedStateArgument {
    /// Make no calls
    Open,
    /// Make all calls, however many fail
    Closed,
}

impl ReliabilityArguments {
    /// Whether the command may change the cluster.
    pub(crate) const fn changes_something(&self) -> bool {
        self.command.is_some()
    }
}

pub(crate) async fn run(
    arguments: &ReliabilityArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let node = arguments.node.as_deref();
    if let Some(ReliabilityCommand::Reset { breaker, hold }) = &arguments.command {
        let force = hold.map(|hold| match hold {
            ForcedStateArgument::Open => ForcedBreakerState::Open,
            ForcedStateArgument::Closed => ForcedBreakerState::Closed,
        });
        let reset = async |member: &Client| Ok(member.reset_breaker(breaker, force).await?.value);
        let each = PerMemberResults::call(client, node, reset).await?;
        let all = each.responses.iter().map(|(node, breaker)| (node, breaker));
        let text = breakers(all).show_as("breaker", output);
        stdio::show_text(output, &each.json(), &text)?;
        return Ok(each.finish());
    }
    let ask = async |member: &Client| Ok(member.reliability().await?.value);
    let each = PerMemberResults::call(client, node, ask).await?;
    let reports: Vec<_> = each.responses.iter().map(|(_node, report)| report).collect();
    let text = overview(&reports, output);
    stdio::show_text(output, &each.json(), &text)?;
    let exit = each.finish();
    Ok(if reports.iter().all(|report| report.alerts.is_empty()) { exit } else { Exit::Failed })
}

fn overview(reports: &[&Reliability], output: Output) -> String {
    let mut text = uptime(reports).show_as("uptime", output);
    text += &error_budgets(reports).show_as("error_budget", output);
    text += &latency(reports).show_as("latency", output);
    if reports.iter().any(|report| !report.breakers.is_empty()) {
        let all =
            reports.iter().flat_map(|it| it.breakers.iter().map(|breaker| (&it.node, breaker)));
        text += &breakers(all).show_as("breaker", output);
    }
    if output == Output::Table && reports.iter().all(|report| report.alerts.is_empty()) {
        return text + "No alert fires.\n";
    }
    text + &alerts(reports).show_as("alert", output)
}

fn or_dash(text: Option<String>) -> String {
    text.unwrap_or_else(|| "-".to_owned())
}

fn uptime(reports: &[&Reliability]) -> Table {
    let mut table = Table::new(&["NODE", "UPTIME 1H", "24H", "30D", "LAST FAILED CHECK"]);
    for Reliability { node, monitor, .. } in reports {
        let over = |window| {
            let uptime = monitor.uptime.iter().find(|uptime| uptime.window == window);
            or_dash(uptime.and_then(|uptime| uptime.percent).map(|it| format!("{it:.3} %")))
        };
        let failed = monitor.checks.iter().find_map(|check| {
            Some(format!("{} {}", show_time(check.at_ms), check.failure.as_ref()?))
        });
        table.row([node.clone(), over("1h"), over("24h"), over("30d"), or_dash(failed)]);
    }
    table
}

fn error_budgets(reports: &[&Reliability]) -> Table {
    let head = ["NODE", "BUDGET", "OBJECTIVE", "LEFT", "BURN 5M", "1H", "6H", "3D", "CALLS FOR"];
    let mut table = Table::new(&head);
    for report in reports {
        for budget in &report.error_budgets {
            let over = |window| {
                let burn = budget.burn_rates.iter().find(|burn| burn.window == window);
                or_dash(burn.map(|burn| format!("{:.1}", burn.rate)))
            };
            table.row([
                report.node.clone(),
                budget.name.clone(),
                format!("{} %", budget.objective_percent),
                format!("{:.0} %", budget.remaining_percent),
                over("5m"),
                over("1h"),
                over("6h"),
                over("3d"),
                or_dash(budget.alert.clone()),
            ]);
        }
    }
    table
}

fn latency(reports: &[&Reliability]) -> Table {
    let head = ["NODE", "LATENCY", "BUDGET", "P50", "P99", "SAMPLES", "OVER BUDGET", "MOSTLY IN"];
    let mut table = Table::new(&head);
    for report in reports {
        for budget in &report.latency_budgets {
            let time = |ms: f64| or_dash((budget.samples > 0).then(|| format!("{ms:.1} ms")));
            table.row([
                report.node.clone(),
                budget.name.clone(),
                format!("{} ms", budget.budget_ms),
                time(budget.p50_ms),
                time(budget.p99_ms),
                budget.samples.to_string(),
                budget
                    .stages
                    .iter()
                    .map(|it| it.over_budget)
                    .fold(0, u64::saturating_add)
                    .to_string(),
                or_dash(budget.slowest_stage.clone()),
            ]);
        }
    }
    table
}

fn breakers<'a>(all: impl Iterator<Item = (&'a String, &'a CircuitBreaker)>) -> Table {
    let head = ["NODE", "BREAKER", "STATE", "SUCCEEDED", "FAILED", "DROPPED", "LAST ERROR"];
    let mut table = Table::new(&head).with_whole_last_column();
    for (node, breaker) in all {
        table.row([
            node.clone(),
            breaker.name.clone(),
            breaker.state.clone(),
            breaker.succeeded.to_string(),
            breaker.failed.to_string(),
            breaker.dropped.to_string(),
            or_dash(breaker.last_error.clone()),
        ]);
    }
    table
}

fn alerts(reports: &[&Reliability]) -> Table {
    let mut table = Table::new(&["NODE", "ALERT", "SINCE", "SUMMARY"]).with_whole_last_column();
    for Reliability { node, alerts, .. } in reports {
        for alert in alerts {
            let since = show_time(alert.since_ms);
            table.row([node.clone(), alert.name.clone(), since, alert.summary.clone()]);
        }
    }
    table
}
