//! The table of all runs: a line for each scenario, and a collapsible list with a line for each
//! run.

use std::collections::BTreeMap;

use maud::{Html, html};

use super::{
    RunSummary,
    html::{details, duration, grouped, table},
};

/// The maximum number of runs in the list.
const LISTED_MAX: usize = 2_000;

pub(super) fn section(runs: &[RunSummary]) -> Html {
    let mut by_scenario: BTreeMap<&str, Vec<&RunSummary>> = BTreeMap::new();
    for run in runs {
        by_scenario.entry(&run.scenario).or_default().push(run);
    }
    let columns = [
        "scenario",
        "runs",
        "failing",
        "simulated",
        "faults",
        "elections",
        "acknowledged writes",
        "longest recovery",
    ];
    let rows = by_scenario.iter().map(|(scenario, runs)| {
        let total = |name: &str| runs.iter().map(|run| run.coverage.get(name)).sum();
        let failing = runs.iter().filter(|run| !run.violations.is_empty()).count();
        let longest = runs.iter().filter_map(|run| longest_recovery_us(run)).max();
        let cells = [
            (*scenario).to_owned(),
            grouped(runs.len() as u64),
            grouped(failing as u64),
            duration(runs.iter().map(|run| run.simulated_ms * 1_000).sum()),
            grouped(total("faults")),
            grouped(total("elections")),
            grouped(total("acknowledged-writes")),
            longest.map_or_else(|| "–".to_owned(), duration),
        ];
        (failing > 0, cells)
    });
    html! {
        section {
            h2 { "Runs" }
            (table(columns, rows))
            @if !runs.is_empty() { (details("Every run", false, every_run(runs))) }
        }
    }
}

/// The longest recovery from a single fault.
fn longest_recovery_us(run: &RunSummary) -> Option<u64> {
    let is_single = run.recoveries.iter().filter(|recovery| recovery.is_single);
    is_single.filter_map(crate::checkers::recovery_time::FaultRecovery::took_us).max()
}

fn every_run(runs: &[RunSummary]) -> Html {
    let mut ordered: Vec<_> = runs.iter().collect();
    ordered.sort_by_key(|run| (run.violations.is_empty(), &run.scenario, run.seed));
    let columns =
        ["scenario", "seed", "violations", "faults", "elections", "writes", "lost", "trace hash"];
    let rows = ordered.iter().take(LISTED_MAX).map(|run| {
        let cells = [
            run.scenario.clone(),
            run.seed.to_string(),
            run.violations.len().to_string(),
            grouped(run.coverage.get("faults")),
            grouped(run.coverage.get("elections")),
            grouped(run.coverage.get("acknowledged-writes")),
            grouped(run.loss.lost),
            format!("…{:016x}", run.trace_hash & u128::from(u64::MAX)),
        ];
        (!run.violations.is_empty(), cells)
    });
    html! {
        (table(columns, rows))
        @if runs.len() > LISTED_MAX { p { "and " (runs.len() - LISTED_MAX) " more" } }
    }
}
