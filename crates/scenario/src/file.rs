//! A whole scenario file: reading it with the configuration that it names, and writing it.

use std::{
    collections::BTreeSet,
    fmt, fs,
    io::{self, Read as _},
    ops::RangeInclusive,
    path::Path,
};

use serde::{Deserialize, Serialize};

use crate::{
    bounds::{self, Preconditions},
    error::{LineError, ScenarioError},
    fault::Fault,
    measure::{AFTERMATH_MS, Measurements},
    options::{self, GivenOption, NodeOptions},
    player::MissedStep,
    reader::{self, Field, Parsed, Table, unknown},
    rehearsal,
    simulation::Simulation,
    step::{COUNT_MAX, RandomFaults, Start, Step, Target},
    topology::Topology,
    units::quoted_time,
    workload::Workload,
};

const KEYS: [&str; 10] = [
    "summary",
    "config",
    "rounds",
    "options",
    "topology",
    "workload",
    "simulation",
    "step",
    "random",
    "expect",
];

const STORE_LATENCY_MS_MAX: u64 = 400;

/// The longest round trip within a cluster, and the longest sync, that the product supports.
pub const SUPPORTED_MS_MAX: u64 = 1_000;

/// The most that a small fault adds to a message or to a sync.
const SMALL_FAULT_MS: u64 = 150;

const FILE_BYTES_MAX: u64 = 1024 * 1024;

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
    /// Reads the file at `path`.
    ///
    /// # Errors
    /// [`ScenarioError`].
    pub fn load(path: &Path) -> Result<Self, ScenarioError> {
        Self::parse(&read_text(path)?, path)
    }

    /// Parses the text of the file at `path`, and reads the configuration that it names.
    ///
    /// # Errors
    /// [`ScenarioError`].
    pub fn parse(text: &str, path: &Path) -> Result<Self, ScenarioError> {
        let tree = reader::parse(text).map_err(invalid(path))?;
        let table = Table::of(text, &tree).only(&KEYS).map_err(invalid(path))?;
        let config = table.read("config", Field::text).map_err(invalid(path))?;
        let inline = table.read("options", Field::table).map(Option::unwrap_or_default);
        let inline = inline.and_then(|inline| options::given(text, &inline, "options"));
        let inline = inline.map_err(invalid(path))?;
        options::check(&inline, path)?;
        let config = config.map(|name| read_config(&path.parent().unwrap_or(path).join(name)));
        let given: Vec<_> = config.transpose()?.into_iter().flatten().chain(inline).collect();
        let mut file = Self::read_for_founders(&table, given).map_err(invalid(path))?;
        let config = file.options.resolve(file.topology.has_sites)?;
        file.check(&table, &config.preferred_zone).map_err(invalid(path))?;
        file.warnings.extend(file.faults_without_effect());
        file.note_missed_steps();
        let bounds = bounds::read(&table, &file.preconditions(), &mut file.warnings);
        file.bounds = bounds.map_err(invalid(path))?;
        Ok(file)
    }

    /// Reads a file with as many nodes as the option `bootstrap` lists. If its topology or its steps
    /// need another number, it gets that one, and a warning.
    fn read_for_founders(table: &Table<'_>, given: Vec<GivenOption>) -> Parsed<Self> {
        let Some(founders) = options::founders(&given) else {
            return Self::read(table, given, None);
        };
        let mut file = match Self::read(table, given.clone(), Some(founders)) {
            Ok(file)
                if file.topology.nodes > 1 || file.topology.has_sites || !file.needs_peers() =>
            {
                file
            }
            _too_few_nodes => Self::read(table, given, None)?,
        };
        let nodes = file.topology.nodes;
        if nodes != founders {
            let source = table.get("config").or_else(|| table.get("options"));
            file.warnings.push(LineError {
                line: source.map_or(1, Field::line),
                cause: format!(
                    "a cluster of this file has {nodes} nodes, but the option bootstrap lists {founders}"
                ),
            });
        }
        Ok(file)
    }

    fn read(table: &Table<'_>, given: Vec<GivenOption>, founders: Option<u32>) -> Parsed<Self> {
        let topology = Topology::read(table, founders)?;
        let mut options = NodeOptions::select(given, topology.has_sites);
        if topology.has_sites {
            // A user's own file means what it means to a node.
            options.set_default("failover", table.get("config").map_or("on", |_own| "observe"));
        }
        Ok(Self {
            summary: table.read("summary", Field::text)?.unwrap_or_default().to_owned(),
            further_rounds: table.read("rounds", |it| it.count(1..=COUNT_MAX))?.unwrap_or(1) - 1,
            options,
            workload: Workload::read(table)?,
            simulation: Simulation::read(table, &topology)?,
            steps: Step::read_all(table, &topology)?,
            random: table.read("random", RandomFaults::read)?,
            bounds: Measurements::new(),
            warnings: Vec::new(),
            seed_dependent_steps: BTreeSet::new(),
            topology,
        })
    }

    fn preconditions(&self) -> Preconditions {
        let is_at_the_primary = |target: &Target| match target {
            Target::Standby | Target::Witness | Target::Same => false,
            Target::Node(name) => name.starts_with('a'),
            _ => true,
        };
        let strikes_the_primary = |step: &Step| {
            step.faults.iter().any(|fault| !fault.is_of_clients())
                && (step.on.is_empty() || step.on.iter().any(is_at_the_primary))
        };
        let is_after_a_calm = |(at, step): (usize, &Step)| {
            let (Start::At(ms) | Start::After(ms)) = &step.start;
            step.faults.is_empty() || *ms.end() > if at == 0 { 0 } else { AFTERMATH_MS }
        };
        Preconditions {
            has_sites: self.topology.has_sites,
            has_automatic_failover: self.options.is("failover", "on"),
            has_faults: self.faults().next().is_some(),
            may_lose_the_primary: self.random.is_some()
                || self.steps.iter().any(strikes_the_primary),
            has_time_without_faults: self.steps.is_empty()
                || self.topology.has_sites
                || self.steps.iter().any(|step| step.faults.iter().any(|it| it.is_instant()))
                || self.steps.iter().enumerate().any(is_after_a_calm),
        }
    }

    /// Whether a fault has no effect on a cluster of one node.
    fn needs_peers(&self) -> bool {
        self.faults().any(|(_line, fault)| fault.is_between_nodes())
            || self.steps.iter().any(|step| step.on.contains(&Target::Follower))
    }

    /// The warning for random faults that all need a second node, in a cluster of one.
    fn faults_without_effect(&self) -> Option<LineError> {
        let random = self.random.as_ref()?;
        let is_alone = self.topology.nodes == 1 && !self.topology.has_sites;
        (is_alone && random.kinds.iter().all(|kind| kind.is_between_nodes())).then(|| LineError {
            line: random.line,
            cause: "none of these faults has an effect on a single node".to_owned(),
        })
    }

    fn note_missed_steps(&mut self) {
        let missed = rehearsal::missed_steps(self);
        self.seed_dependent_steps = missed.sometimes.iter().map(|missed| missed.step).collect();
        self.warnings.extend(missed.always.iter().map(MissedStep::warning));
    }

    /// Whether a run fails if the step with this index has no effect in it. It does not if that is due
    /// to a choice of the seed, such as the first leader.
    #[must_use]
    pub fn needs_effect(&self, step: usize) -> bool {
        !self.seed_dependent_steps.contains(&step)
    }

    /// Checks what depends on several sections.
    fn check(&self, table: &Table<'_>, preferred_zone: &str) -> Parsed<()> {
        if !preferred_zone.is_empty() && !self.topology.has_zone(preferred_zone) {
            let source = table.get("options").or_else(|| table.get("config"));
            let zones: Vec<_> = self.topology.zones.iter().map(|(zone, _nodes)| zone).collect();
            let cause = if zones.is_empty() {
                "preferred_zone needs zones in [topology]".to_owned()
            } else {
                unknown("preferred_zone", preferred_zone, &zones)
            };
            return Err(LineError { line: source.map_or(1, Field::line), cause });
        }
        match self.faults().find(|(_line, fault)| *fault == Fault::StoreOutage) {
            Some((line, fault)) if !self.options.has_archive => Err(LineError {
                line,
                cause: format!("{fault} needs sites, or the option archive"),
            }),
            _ => Ok(()),
        }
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
        let distance_ms = self.topology.round_trips_ms.iter().map(|(_one, _other, ms)| *ms).max();
        let delay_ms = 2 * (largest_ms(Fault::Delay) + largest_ms(Fault::ClientDelay));
        let usual_sync_ms = self.simulation.sync_times_ms.values().map(|ms| *ms.end()).max();
        let sync_ms = usual_sync_ms.unwrap_or(0) + largest_ms(Fault::SlowDisk);
        let sync_ms = sync_ms.min(SUPPORTED_MS_MAX);
        (distance_ms.unwrap_or(0) + delay_ms.min(SUPPORTED_MS_MAX), sync_ms)
    }

    /// Every fault that may be played, with its line.
    pub fn faults(&self) -> impl Iterator<Item = (usize, Fault)> {
        let steps = self.steps.iter().map(|step| (step.line, &step.faults));
        let all = steps.chain(self.random.iter().map(|random| (random.line, &random.kinds)));
        all.flat_map(|(line, faults)| faults.iter().map(move |fault| (line, *fault)))
    }
}

fn invalid(path: &Path) -> impl Fn(LineError) -> ScenarioError {
    move |mistake| ScenarioError::Invalid { path: path.to_owned(), mistake }
}

fn read_text(path: &Path) -> Result<String, ScenarioError> {
    let read = || {
        let mut bytes = Vec::new();
        fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(io::Error::other("it is larger than 1 MiB"));
        }
        Ok(mainstay_client::decode_text(&bytes).map_err(io::Error::other)?.into_owned())
    };
    read().map_err(|source| ScenarioError::Unreadable { path: path.to_owned(), source })
}

fn read_config(path: &Path) -> Result<Vec<GivenOption>, ScenarioError> {
    let text = read_text(path)?;
    mainstay_node::Options::from_toml(&text, path)?;
    let tree = reader::parse(&text).map_err(invalid(path))?;
    options::given(&text, &Table::of(&text, &tree), "").map_err(invalid(path))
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

#[cfg(test)]
mod tests;
