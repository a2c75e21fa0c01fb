//! What `chaos run` prints for people: each failure, and a few lines at the end.

use std::{collections::BTreeMap, time::Duration};

use mainstay_tools::scenario::{Measure, comparison};

use super::covered;
use crate::{
    report::{RunJson, RunSummary},
    run::SIMULATED_MS,
    scenarios::{AnyScenario, FileScenario, NOT_MODELLED},
};

/// The counters that are printed without `--counters`.
const MAIN_COUNTERS: [&str; 5] =
    ["faults", "elections", "acknowledged-writes", "verdicts-judged", "verdicts-excused"];

/// With more scenarios than these, only the user's files get a table.
const TABLES_MAX: usize = 3;

/// The first violation of a run, the command that replays it, its page, and what would help.
pub(super) fn failure(run: &RunSummary) -> Option<String> {
    let mut lines = vec![
        format!("FAILED {}", run.names.translate(run.violations.first()?)),
        run.replay.clone(),
    ];
    lines.extend(run.page.iter().map(|page| format!("explained in {}", page.display())));
    let mut remedies: Vec<_> =
        run.answers.iter().filter_map(|answer| answer.remedy.clone()).collect();
    remedies.dedup();
    lines.extend(remedies.into_iter().filter(|_remedy| run.planted.is_none()));
    Some(lines.join("\n       "))
}

/// All runs of a command.
pub(super) struct Runs<'a> {
    pub(super) scenarios: &'a [AnyScenario],
    pub(super) runs: Vec<&'a RunJson>,
    /// The names of the scenarios without a run.
    pub(super) not_run: &'a [&'a str],
    pub(super) was_interrupted: bool,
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
        if self.was_interrupted {
            lines.push("interrupted: this summary covers only the runs that had ended".to_owned());
        }
        if !self.not_run.is_empty() {
            let (count, all, names) =
                (self.not_run.len(), self.scenarios.len(), self.not_run.join(", "));
            let why =
                if self.was_interrupted { "did not run" } else { "were left out for lack of time" };
            lines.push(format!("{count} of {all} scenarios {why}: {names}"));
        }
        lines.join("\n")
    }

    /// The measured values of single scenarios beside their bounds, and what their runs have covered.
    fn tables(&self) -> Vec<String> {
        let is_own = |scenario: &AnyScenario| scenario.file().is_some_and(|it| it.path.is_some());
        let mut lines = Vec::new();
        for scenario in
            self.scenarios.iter().filter(|it| is_own(it) || self.scenarios.len() <= TABLES_MAX)
        {
            let runs = self.runs.iter().filter(|run| run.scenario == scenario.name());
            let measured: Vec<_> = runs.clone().map(|run| &run.measurements).collect();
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
            let Some(FileScenario { file, .. }) = scenario.file() else { continue };
            let choices: Vec<_> = runs.filter_map(|run| run.choices.as_ref()).collect();
            lines.extend(covered::lines(file, &choices));
            lines.extend(file.remarks().iter().map(|remark| format!("  {remark}")));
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
