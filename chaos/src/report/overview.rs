//! The head of the page: the overall result and the key figures.

use maud::{Html, html};

use super::{
    BuildInfo, RunSummary,
    html::{counted, duration, grouped},
};
use crate::checkers::recovery_time::RecoveryTimeDistribution;

pub(super) fn head(build_info: &BuildInfo, runs: &[RunSummary]) -> Html {
    let failing = runs.iter().filter(|run| !run.violations.is_empty()).count();
    let violations: usize = runs.iter().map(|run| run.violations.len()).sum();
    let (class, verdict) = match (runs.len(), failing) {
        (0, _) => ("none", "No run".to_owned()),
        (all, 0) => ("good", format!("{}, no violation", counted(all as u64, "run"))),
        (all, failing) => (
            "bad",
            format!(
                "{} in {} of {}",
                counted(violations as u64, "violation"),
                grouped(failing as u64),
                counted(all as u64, "run")
            ),
        ),
    };
    let versions = [("commit", &build_info.commit), ("toolchain", &build_info.toolchain)];
    html! {
        header {
            p.kicker { "Mainstay · the simulated world" }
            h1 class=(class) { (verdict) }
            p.provenance {
                @for (name, value) in versions {
                    @if !value.is_empty() { (name) " " code { (value) } " " }
                }
            }
        }
        div.tiles {
            @for (name, value, note) in tiles(runs) {
                div.tile { div.value { (value) } div.name { (name) } div.note { (note) } }
            }
        }
    }
}

/// The key figures: name, value and explanation.
fn tiles(runs: &[RunSummary]) -> Vec<(&'static str, String, String)> {
    let total = |name: &str| -> u64 { runs.iter().map(|run| run.coverage.get(name)).sum() };
    let simulated_us = runs.iter().map(|run| run.simulated_ms * 1_000).sum();
    let lost: u64 = runs.iter().map(|run| run.loss.lost).sum();
    let acknowledged: u64 = runs.iter().map(|run| run.loss.acknowledged).sum();
    let leader_times = runs
        .iter()
        .flat_map(|run| &run.recoveries)
        .filter(|recovery| recovery.is_single && recovery.class.leader)
        .filter_map(crate::checkers::recovery_time::FaultRecovery::took_us);
    let leader_times = RecoveryTimeDistribution::new(leader_times.collect());
    let percentile = |percent| leader_times.percentile_us(percent).map_or("–".to_owned(), duration);
    vec![
        ("simulated time", duration(simulated_us), counted(total("faults"), "fault")),
        (
            "acknowledged writes",
            grouped(total("acknowledged-writes")),
            format!("{} of unknown outcome", grouped(total("unknown-outcomes"))),
        ),
        (
            "writes lost",
            grouped(lost),
            format!(
                "of {} looked for after healing{}",
                grouped(acknowledged),
                if total("failovers") > 0 { "; a failover may lose its last 5 s" } else { "" }
            ),
        ),
        (
            "median recovery",
            percentile(50),
            format!(
                "p99 {}, after {} that struck the leader",
                percentile(99),
                counted(leader_times.times_us().len() as u64, "fault")
            ),
        ),
        (
            "elections",
            grouped(total("elections")),
            format!("{} found needless", grouped(total("false-elections"))),
        ),
    ]
}
