//! What `chaos run` prints for people: each failure, and a few lines at the end.

use std::{collections::BTreeMap, time::Duration};

use mainstay_scenario::{Measure, comparison};

use crate::{
    report::{RunJson, RunSummary},
    run::SIMULATED_MS,
    scenarios::{AnyScenario, NOT_MODELLED},
};

/// The counters that are printed without `--counters`.
const MAIN_COUNTERS: [&str; 3] = ["faults", "elections", "acknowledged-writes"];

/// With more scenarios than these, only the user's files get a table.
const TABLES_MAX: usize = 3;

/// The first violation of a run, the command that replays it, and its page.
pub(super) fn failure(run: &RunSummary) -> Option<String> {
    let page = run.page.iter().map(|page| format!("\n       explained in {}", page.display()));
    Some(format!(
        "FAILED {}\n       {}{}",
        run.violations.first()?,
        run.replay,
        page.collect::<String>()
    ))
}

/// All runs of a command.
pub(super) struct Runs<'a> {
    pub(super) scenarios: &'a [AnyScenario],
    pub(super) runs: Vec<&'a RunJson>,
    pub(super) left_out: Vec<&'a str>,
}

impl Runs<'_> {
    pub(super) fn summary(&self, took: Duration, shows_all_counters: bool) -> String {
        let mut lines = self.tables();
        let mut counters: BTreeMap<&str, u64> = BTreeMap::new();
        for (name, count) in self.runs.iter().flat_map(|run| &run.coverage) {
            *counters.entry(name).or_insert(0) += count;
        }
        let simulated_s = counters.remove(SIMULATED_MS).unwrap_or(0) / 1_000;
        let shown = counters.iter().filter(|it| shows_all_counters || MAIN_COUNTERS.contains(it.0));
        let shown: Vec<_> = shown.map(|(name, count)| format!("{name} {count}")).collect();
        let failed = self.runs.iter().filter(|run| !run.violations.is_empty()).count();
        lines.push(format!(
            "{} runs, {failed} with violations; {}",
            self.runs.len(),
            shown.join(", ")
        ));
        lines.push(format!("{simulated_s} s of simulated time in {:.1} s", took.as_secs_f64()));
        if let Some(failovers) = counters.get("failovers") {
            let medians = [("RTO", Measure::Rto), ("RPO", Measure::Rpo)].into_iter();
            let medians = medians
                .filter_map(|(name, it)| Some(format!(", median {name} {}", self.median(it)?)));
            lines.push(format!(
                "{failovers} failovers between sites{}",
                medians.collect::<String>()
            ));
        }
        if !self.left_out.is_empty() {
            let (count, all, names) =
                (self.left_out.len(), self.scenarios.len(), self.left_out.join(", "));
            lines.push(format!(
                "{count} of {all} scenarios were left out for lack of time: {names}"
            ));
        }
        lines.join("\n")
    }

    /// The measured values of single scenarios beside their bounds.
    fn tables(&self) -> Vec<String> {
        let is_own = |scenario: &AnyScenario| scenario.file().is_some_and(|it| it.path.is_some());
        let mut lines = Vec::new();
        for scenario in
            self.scenarios.iter().filter(|it| is_own(it) || self.scenarios.len() <= TABLES_MAX)
        {
            let runs = self.runs.iter().filter(|run| run.scenario == scenario.name());
            let measured: Vec<_> = runs.map(|run| &run.measurements).collect();
            if measured.is_empty() {
                continue;
            }
            let layout = scenario.file().map(|it| it.file.topology.layout());
            lines.push(format!(
                "{}:{}\n{}",
                scenario.name(),
                layout.map_or(String::new(), |layout| format!(" {layout}")),
                comparison(&scenario.bounds(), &measured)
            ));
            let remarks = scenario.file().into_iter().flat_map(|it| it.file.remarks());
            lines.extend(remarks.map(|remark| format!("  {remark}")));
        }
        if !lines.is_empty() {
            lines.push(format!("not modelled: {NOT_MODELLED}"));
        }
        lines
    }

    fn median(&self, measure: Measure) -> Option<String> {
        let mut values: Vec<_> =
            self.runs.iter().filter_map(|it| it.measurements.get(&measure)).collect();
        values.sort_unstable();
        values.get(values.len() / 2).map(|value| measure.show(**value))
    }
}
