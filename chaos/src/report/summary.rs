//! What is kept of a run for the reports, and its form in the JSON document.

use std::{collections::BTreeMap, path::PathBuf};

use mainstay_tools::scenario::Measurements;
use serde::{Deserialize, Serialize};

use super::{Answer, answer::answers, failure_page, timeline_picture::TimelinePicture};
use crate::{
    checkers::{Coverage, Violation, durability::WriteLoss, recovery_time::FaultRecovery},
    output,
    run::{Choices, RunPlan, RunReport},
    timeline::NodeNames,
};

/// What is made of a run while its whole record is at hand.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Wanted {
    /// Whether its timeline is drawn.
    pub picture: bool,
    /// The directory for the page that explains its failure.
    pub pages: Option<PathBuf>,
}

/// The result of a run.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct RunSummary {
    /// Its scenario.
    pub scenario: String,
    /// Its seed.
    pub seed: u64,
    /// The planted bug, if any.
    pub planted: Option<String>,
    /// The command that replays it.
    pub replay: String,
    /// The hash of all events.
    pub trace_hash: u128,
    /// Its length in simulated milliseconds.
    pub simulated_ms: u64,
    /// The violations. Their texts number the nodes.
    pub violations: Vec<Violation>,
    /// What the nodes are called.
    pub names: NodeNames,
    /// What broke, why, and what would help.
    pub answers: Vec<Answer>,
    /// What the seed has chosen for a scenario file.
    pub choices: Option<Choices>,
    /// The number of events of each kind.
    pub coverage: Coverage,
    /// The faults, and the time to recover from each.
    pub recoveries: Vec<FaultRecovery>,
    /// The number of lost acknowledged writes.
    pub loss: WriteLoss,
    /// What the clients have measured.
    pub measurements: Measurements,
    /// Its timeline as SVG.
    pub picture: Option<String>,
    /// The page that explains its failure.
    pub page: Option<PathBuf>,
}

/// The result of a run as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunJson {
    /// The scenario.
    pub scenario: String,
    /// The seed.
    pub seed: u64,
    /// The hash of all events, in hexadecimal.
    pub trace_hash: String,
    /// The violations as text.
    pub violations: Vec<String>,
    /// The number of events of each kind.
    pub coverage: BTreeMap<String, u64>,
    /// The longest time from a fault that overlaps no other to the next acknowledged write.
    pub longest_recovery_ms: Option<u64>,
    /// What the clients have measured.
    pub measurements: Measurements,
    /// What the seed has chosen for a scenario file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub choices: Option<Choices>,
}

impl RunSummary {
    /// That of a run in which nothing happened.
    pub(crate) fn empty(plan: &RunPlan) -> Self {
        Self {
            scenario: plan.scenario.name().to_owned(),
            seed: plan.seed,
            planted: plan.planted.map(str::to_owned),
            replay: plan.replay_command(),
            ..Self::default()
        }
    }

    /// Summarises a run. A page that cannot be written is reported, and changes no result.
    #[must_use]
    pub fn of(run: RunReport, wanted: &Wanted) -> Self {
        let (answers, names) = (answers(&run), run.timeline.names.clone());
        let variation = run.plan.scenario.file().map(|scenario| scenario.variation(run.plan.seed));
        let pages = wanted.pages.as_ref().filter(|_directory| !run.violations.is_empty());
        let page = pages.and_then(|directory| {
            let written = failure_page::write(&run, &answers, directory).inspect_err(|error| {
                let directory = directory.display();
                output::print_error(format_args!(
                    "chaos: no page in {directory} (--report): {error}"
                ));
            });
            written.ok()
        });
        let draw = || TimelinePicture::whole(&run.timeline, &run.primaries).draw().into_string();
        Self {
            picture: wanted.picture.then(draw),
            page,
            choices: variation.map(|variation| Choices::new(&variation, &run.played, &names)),
            names,
            answers,
            trace_hash: run.trace_hash,
            simulated_ms: run.simulated_ms,
            violations: run.violations,
            coverage: run.coverage,
            recoveries: run.recoveries,
            loss: run.loss,
            measurements: run.measurements,
            ..Self::empty(&run.plan)
        }
    }

    /// Converts the result for the JSON document.
    #[must_use]
    pub fn to_json(&self) -> RunJson {
        let is_single = self.recoveries.iter().filter(|recovery| recovery.is_single);
        RunJson {
            scenario: self.scenario.clone(),
            seed: self.seed,
            trace_hash: format!("{:032x}", self.trace_hash),
            violations: self
                .violations
                .iter()
                .map(|violation| self.names.translate(violation))
                .collect(),
            coverage: self.coverage.iter().map(|(name, count)| (name.to_owned(), count)).collect(),
            longest_recovery_ms: is_single
                .filter_map(FaultRecovery::took_us)
                .max()
                .map(|us| us / 1_000),
            measurements: self.measurements.clone(),
            choices: self.choices.clone(),
        }
    }
}
