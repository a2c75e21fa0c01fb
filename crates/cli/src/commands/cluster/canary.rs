//! `mainstay canary`: checks a live cluster in rounds, with `mainstay_tools::canary`.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::Context as _;
use clap::Args;
use mainstay_client::Client;
use mainstay_tools::canary::{
    Canary, Check, Metrics, Prefix, RoundReport, RoundResult, Summary, save_history, serve_metrics,
};
use mainstay_world::{Instant, Net as _, RealNet, sleep_until, spawn};
use serde_json::{Value, json};

use crate::{
    exit::{Exit, UsageError},
    flags::cluster::ClusterArguments,
    output::{
        Output,
        error_report::note,
        format::{legible_json, legible_line, parse_duration, show_time},
        stdio::{StdStream, line, write_in_background},
        table::Table,
    },
    signals::Signals,
};

/// The longest time that a flag may name.
const TIME_MAX: Duration = Duration::from_secs(3_650 * 86_400);

#[derive(Debug, Clone, Args)]
#[command(after_help = "Exit codes: 0 every check passed through every member, 1 a violation, 2 \
    the canary cannot run,\n4 no violation, but a member or a check was left out.")]
pub(crate) struct CanaryArguments {
    /// The prefix of its keys, which only canaries may use
    #[arg(long, default_value = "mainstay-canary/", value_name = "PREFIX")]
    prefix: Prefix,
    /// Time between the starts of two rounds; a round takes about 3 s
    #[arg(long, env = "MAINSTAY_INTERVAL", default_value = "10s", value_name = "TIME")]
    #[arg(value_parser = parse_time)]
    interval: Duration,
    /// End after this many rounds [default: run until SIGINT or SIGTERM]
    #[arg(long, env = "MAINSTAY_ROUNDS", value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    rounds: Option<u64>,
    /// Start no further round after this time
    #[arg(long = "for", env = "MAINSTAY_FOR", value_name = "TIME", value_parser = parse_time)]
    duration: Option<Duration>,
    /// Serve /metrics for Prometheus here; a port alone is one of 127.0.0.1
    #[arg(long, env = "MAINSTAY_METRICS_LISTEN", value_name = "[HOST:]PORT")]
    metrics_listen: Option<String>,
    /// Where the histories of rounds with a violation go; the first and the last ten are kept
    #[arg(long, env = "MAINSTAY_HISTORY_DIR", default_value = ".", value_name = "DIR")]
    history_dir: PathBuf,
}

/// Exit code 1 is reserved for a violation, so every error here has the code of a wrong usage.
pub(crate) async fn run(
    arguments: CanaryArguments,
    cluster: &ClusterArguments,
) -> anyhow::Result<Exit> {
    let checked = async { check(&arguments, cluster.client()?, cluster.output).await };
    Box::pin(checked).await.map_err(|error| UsageError(format!("{error:#}")).into())
}

async fn check(
    arguments: &CanaryArguments,
    client: Client,
    output: Output,
) -> anyhow::Result<Exit> {
    // The checks go on if nobody reads the output.
    for stream in [StdStream::Output, StdStream::Errors] {
        write_in_background(stream, |writer, lost| {
            let text = format!("{lost} lines were lost: nobody read them in time");
            writer.line(&json!({ "note": text }).to_string());
        })?;
    }
    let mut signals = Signals::stopping()?;
    let metrics = Arc::new(Metrics::default());
    if let Some(given) = &arguments.metrics_listen {
        let host = if given.parse::<u16>().is_ok() { "127.0.0.1:" } else { "" };
        let address = format!("{host}{given}");
        let bound = RealNet.bind(&address).await;
        let listener = bound.with_context(|| format!("listen for metrics at {address}"))?;
        note(&format!("metrics are at http://{}/metrics", listener.local_addr()?), output);
        spawn(serve_metrics(listener, Arc::clone(&metrics)));
    }
    let mut canary = Canary::new(client, arguments.prefix.clone());
    let mut summary = Summary::default();
    let end = arguments.duration.map(|duration| Instant::now() + duration);
    let rounds = async {
        loop {
            let next = Instant::now() + arguments.interval;
            let round = Box::pin(canary.round()).await?;
            summary.add(&round);
            metrics.add(&round);
            show_round(&round, save(&round, &arguments.history_dir, output).as_deref(), output)?;
            let is_over = end.is_some_and(|end| end <= next.max(Instant::now()));
            if is_over || arguments.rounds == Some(round.number) {
                return anyhow::Ok(());
            }
            sleep_until(next).await;
        }
    };
    tokio::select! {
        ended = rounds => ended?,
        _signal = signals.next() => {}
    }
    show_summary(&summary, output)?;
    Ok(match summary.result() {
        RoundResult::Passed => Exit::Done,
        RoundResult::Violated => Exit::Failed,
        RoundResult::Partial | RoundResult::NotChecked => Exit::Unavailable,
    })
}

/// Saves the history of a round with a violation, and returns the path of the file.
fn save(round: &RoundReport, directory: &Path, output: Output) -> Option<String> {
    if round.violations.is_empty() {
        return None;
    }
    let saved = save_history(directory, round).inspect_err(|error| {
        let directory = directory.display();
        note(&format!("the history was not saved in {directory} (--history-dir): {error}"), output);
    });
    Some(saved.ok()?.display().to_string())
}

fn show_round(round: &RoundReport, file: Option<&str>, output: Output) -> anyhow::Result<()> {
    if output == Output::Json {
        let mut document = round.json();
        document["history_file"] = json!(file);
        return json_line(&document);
    }
    let row = |cells: &[&str]| {
        let cells: Vec<_> = cells.iter().map(|cell| legible_line(cell)).collect();
        line(&cells.join(if output == Output::Table { "  " } else { "\t" }))
    };
    let checked = round.nodes.iter().filter(|node| node.has_passed_all());
    let checked = checked.map(|node| node.name.as_str()).collect::<Vec<_>>().join(",");
    let (number, time) = (round.number.to_string(), show_time(round.at_ms));
    let detail = file.or(round.reason.as_deref()).unwrap_or_default();
    row(&["round", &number, &time, round.result().as_str(), &checked, detail])?;
    for found in &round.violations {
        row(&["violation", found.check.as_str(), found.rule, &found.node, &found.what])?;
    }
    Ok(())
}

fn show_summary(summary: &Summary, output: Output) -> anyhow::Result<()> {
    if output == Output::Json {
        return json_line(&json!({"summary": summary.json()}));
    }
    let table = Table::of(summary.nodes())
        .column("NODE", |(name, _totals)| name)
        .column("LINEARIZABILITY", |(_name, totals)| totals.passed[Check::Linearizability as usize])
        .column("WATCHES", |(_name, totals)| totals.passed[Check::Watches as usize])
        .column("LEASES", |(_name, totals)| totals.passed[Check::Leases as usize])
        .column("ERRORS", |(_name, totals)| totals.errors)
        .column("LOCKS", |(_name, totals)| totals.passed[Check::Locks as usize])
        .table();
    if !summary.nodes().is_empty() {
        line(table.show_as("node", output).trim_end())?;
    }
    let conclusion = match summary.result() {
        RoundResult::Passed => "every check passed through every member",
        RoundResult::Partial => "no violation, but not every check ran through every member",
        RoundResult::NotChecked => "nothing was checked",
        RoundResult::Violated => "a guarantee was violated",
    };
    let rounds = RoundResult::ALL.map(|it| format!("{} {}", summary.rounds(it), it.as_str()));
    note(&format!("{conclusion}; rounds: {}", rounds.join(", ")), output);
    Ok(())
}

fn json_line(document: &Value) -> anyhow::Result<()> {
    line(&legible_json(&document.to_string()))
}

/// Parses a time between 1 s and ten years. Less would turn an outage into a flood of requests.
fn parse_time(text: &str) -> Result<Duration, String> {
    let time = parse_duration(text)?;
    let is_valid = (Duration::from_secs(1)..=TIME_MAX).contains(&time);
    is_valid.then_some(time).ok_or_else(|| "it is between 1s and 3650d".to_owned())
}
