//! `mainstay reliability`: the uptime, budgets, circuit breakers and alerts of every member.

use clap::{Args, Subcommand, ValueEnum};
use mainstay_admin::tables;
use mainstay_client::{Client, ForcedBreakerState, MemberResults, Reliability};

use crate::{
    commands::cluster::each_member,
    exit::Exit,
    output::{
        Output,
        format::show_time,
        table::{Table, or_dash},
    },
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
        let each = each_member::call(client, node, reset).await?;
        let text = Table::from(tables::breakers(&each.nodes)).show_as("breaker", output);
        return each_member::show(output, &each, &text);
    }
    let ask = async |member: &Client| Ok(member.reliability().await?.value);
    let each = each_member::call(client, node, ask).await?;
    let exit = each_member::show(output, &each, &overview(&each, output))?;
    Ok(if each.nodes.values().all(|report| report.alerts.is_empty()) { exit } else { Exit::Failed })
}

fn overview(members: &MemberResults<Reliability>, output: Output) -> String {
    let reports: &Vec<_> = &members.nodes.values().collect();
    let mut text = uptime(reports).show_as("uptime", output);
    text += &error_budgets(reports).show_as("error_budget", output);
    text += &Table::from(tables::latency(members)).show_as("latency", output);
    let breakers = tables::each(members, |report| &report.breakers);
    if !breakers.is_empty() {
        text += &Table::from(tables::breakers(breakers)).show_as("breaker", output);
    }
    if output == Output::Table && reports.iter().all(|report| report.alerts.is_empty()) {
        return text + "No alert fires.\n";
    }
    text + &alerts(reports).show_as("alert", output)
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
                or_dash(budget.alert.as_ref()),
            ]);
        }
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
