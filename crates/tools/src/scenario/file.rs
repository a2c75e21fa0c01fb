//! A whole scenario file as data, and writing it.

use std::{collections::BTreeSet, fmt, ops::RangeInclusive};

use serde::{Deserialize, Serialize};

use crate::scenario::{
    error::LineError,
    fault::Fault,
    measure::Measurements,
    options::NodeOptions,
    simulation::{SUPPORTED_MS_MAX, Simulation},
    step::{RandomFaults, Step},
    topology::Topology,
    units::quoted_time,
    workload::Workload,
};

const STORE_LATENCY_MS_MAX: u64 = 400;

/// The most that a small fault adds to a message or to a sync.
const SMALL_FAULT_MS: u64 = 150;

/// A scenario as data. `Display` writes it as a file that needs no other one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScenarioFile {
    /// What it does, in one line; may be empty.
    pub summary: String,
    /// How often the steps are played after the first time.
    pub further_rounds: u32,
    /// The options of the nodes.
    pub options: NodeOptions,
    /// Where the nodes are.
    pub topology: Topology,
    /// The simulated clients.
    pub workload: Workload,
    /// What only a simulation changes.
    pub simulation: Simulation,
    /// The steps, in the order in which they begin.
    pub steps: Vec<Step>,
    /// The faults beside the steps.
    pub random: Option<RandomFaults>,
    /// The section `[expect]`.
    pub bounds: Measurements,
    /// What is probably a mistake, but does not keep the file from running.
    pub warnings: Vec<LineError>,
    /// The indexes of the steps that have an effect with some seeds and none with others.
    pub seed_dependent_steps: BTreeSet<usize>,
}

impl ScenarioFile {
    /// Whether a run fails if the step with this index has no effect in it. It does not if that is due
    /// to a choice of the seed, such as the first leader.
    #[must_use]
    pub fn needs_effect(&self, step: usize) -> bool {
        !self.seed_dependent_steps.contains(&step)
    }

    /// Sentences for the summary: the warnings, options that are not used, and distances beyond the
    /// supported ones.
    #[must_use]
    pub fn remarks(&self) -> Vec<String> {
        let topology = &self.topology;
        let mut remarks: Vec<_> =
            self.warnings.iter().map(|warning| format!("warning: {warning}")).collect();
        if !self.options.ignored.is_empty() {
            remarks
                .push(format!("options that were not used: {}", self.options.ignored.join(", ")));
        }
        let places = topology.places();
        let pairs = places.iter().flat_map(|one| places.iter().map(move |other| (one, other)));
        let pairs = pairs.filter(|(one, other)| one.cluster == other.cluster);
        let round_trip_ms = pairs.map(|(one, other)| 2 * topology.one_way_ms(one, other)).max();
        if let Some(ms) = round_trip_ms.filter(|ms| *ms > SUPPORTED_MS_MAX) {
            remarks.push(format!(
                "a round trip of {ms} ms within a cluster is more than the {SUPPORTED_MS_MAX} ms that are supported"
            ));
        }
        if topology.has_sites && *topology.store_latency_ms.end() > STORE_LATENCY_MS_MAX {
            remarks.push(format!("a standby may not keep up with a store that takes more than {STORE_LATENCY_MS_MAX} ms"));
        }
        remarks
    }

    /// The amounts with which `fault` may be played.
    pub fn amounts(&self, fault: Fault) -> impl Iterator<Item = RangeInclusive<i64>> {
        let steps = self.steps.iter().map(|step| (&step.faults, step.by.clone()));
        let all = steps.chain(self.random.iter().map(|random| (&random.kinds, None)));
        let own = all.filter(move |(faults, _by)| faults.contains(&fault));
        own.filter_map(move |(_faults, by)| by.or(Some(fault.amount()?.default)))
    }

    /// The longest round trip and the longest sync that clients have to allow for, in milliseconds.
    /// Their usual timeouts are enough for a small fault, and none is for one beyond the ceiling.
    #[must_use]
    pub fn slowest_ms(&self) -> (u64, u64) {
        let largest_ms = |fault| {
            let all = self.amounts(fault).map(|by| by.end().unsigned_abs());
            all.filter(|ms| *ms > SMALL_FAULT_MS).max().unwrap_or(0)
        };
        let delay_ms = 2 * (largest_ms(Fault::Delay) + largest_ms(Fault::ClientDelay));
        let usual_sync_ms = self.simulation.sync_times_ms.values().map(|ms| *ms.end()).max();
        let sync_ms = usual_sync_ms.unwrap_or(0) + largest_ms(Fault::SlowDisk);
        let sync_ms = sync_ms.min(SUPPORTED_MS_MAX);
        (self.topology.longest_round_trip_ms() + delay_ms.min(SUPPORTED_MS_MAX), sync_ms)
    }

    /// Every fault that may be played, with its line.
    pub fn faults(&self) -> impl Iterator<Item = (usize, Fault)> {
        let steps = self.steps.iter().map(|step| (step.line, &step.faults));
        let all = steps.chain(self.random.iter().map(|random| (random.line, &random.kinds)));
        all.flat_map(|(line, faults)| faults.iter().map(move |fault| (line, *fault)))
    }
}

impl fmt::Display for ScenarioFile {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.summary.is_empty() {
            writeln!(out, "summary = {}", toml::Value::from(&*self.summary))?;
        }
        if self.further_rounds > 0 {
            writeln!(out, "rounds = {}", self.further_rounds + 1)?;
        }
        write!(out, "{}{}{}{}", self.options, self.topology, self.workload, self.simulation)?;
        self.steps.iter().try_for_each(|step| write!(out, "{step}"))?;
        self.random.iter().try_for_each(|random| write!(out, "{random}"))?;
        if !self.bounds.is_empty() {
            writeln!(out, "\n[expect]")?;
        }
        self.bounds.iter().try_for_each(|(measure, bound)| {
            let value = if measure.is_count() { bound.to_string() } else { quoted_time(*bound) };
            writeln!(out, "{} = {value}", measure.key())
        })
    }
}
