//! A whole scenario file: reading it with the configuration that it names, and writing it.

use std::{
    fmt, fs,
    io::{self, Read as _},
    path::Path,
};

use serde::{Deserialize, Serialize};

use crate::{
    error::{LineError, ScenarioError},
    fault::Fault,
    measure::{Measure, Measurements},
    options::{self, GivenOption, NodeOptions},
    reader::{self, Field, MS_MAX, Parsed, Table, unknown},
    step::{COUNT_MAX, RandomFaults, Step},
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

/// The longest round trip within a cluster that the product supports.
const ROUND_TRIP_MS_MAX: u64 = 1_000;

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
}

/// The section `[simulation]`, which makes rare paths of the node frequent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Simulation {
    /// A snapshot is taken after so many bytes of log.
    pub snapshot_after_bytes: Option<u32>,
    /// Whether nearly all values are read from value files.
    pub has_cold_values: bool,
    /// Whether short values are compressed, too.
    pub has_compression: bool,
    /// Whether tasks are delayed where their order matters.
    pub has_task_delays: bool,
}

/// What a scenario says about the options of its nodes.
struct OptionSources {
    config: Option<String>,
    inline: Vec<GivenOption>,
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
        let (mut file, sources) = Self::read(text).map_err(invalid(path))?;
        options::check(&sources.inline, path)?;
        let mut given = match &sources.config {
            Some(config) => read_config(&path.parent().unwrap_or(path).join(config))?,
            None => Vec::new(),
        };
        given.extend(sources.inline);
        let has_sites = file.topology.has_sites;
        file.options = NodeOptions::select(given, has_sites);
        if has_sites {
            // A user's own file means what it means to a node.
            let mode = if sources.config.is_some() { "observe" } else { "on" };
            file.options.set_default("failover", mode);
        }
        let zone = file.options.resolve(has_sites)?.preferred_zone;
        file.check(&zone, text).map_err(invalid(path))?;
        Ok(file)
    }

    fn read(text: &str) -> Parsed<(Self, OptionSources)> {
        let tree = reader::parse(text)?;
        let table = Table::of(text, &tree).only(&KEYS)?;
        let topology = Topology::read(&table)?;
        let inline = table.read("options", Field::table)?.unwrap_or_default();
        let sources = OptionSources {
            config: table.read("config", Field::text)?.map(str::to_owned),
            inline: options::given(text, &inline, "options")?,
        };
        let file = Self {
            summary: table.read("summary", Field::text)?.unwrap_or_default().to_owned(),
            further_rounds: table.read("rounds", |it| it.count(1..=COUNT_MAX))?.unwrap_or(1) - 1,
            options: NodeOptions::default(),
            workload: Workload::read(&table)?,
            simulation: Simulation::read(&table)?,
            steps: Step::read_all(&table, &topology)?,
            random: table.read("random", RandomFaults::read)?,
            bounds: read_bounds(&table, &topology)?,
            topology,
        };
        Ok((file, sources))
    }

    /// Checks what depends on the options.
    fn check(&self, preferred_zone: &str, text: &str) -> Parsed<()> {
        if !preferred_zone.is_empty() && !self.topology.has_zone(preferred_zone) {
            let tree = reader::parse(text)?;
            let table = Table::of(text, &tree);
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

    /// Sentences for the summary: options that are not used, and distances beyond the supported ones.
    #[must_use]
    pub fn remarks(&self) -> Vec<String> {
        let (topology, mut remarks) = (&self.topology, Vec::new());
        if !self.options.ignored.is_empty() {
            remarks
                .push(format!("options that were not used: {}", self.options.ignored.join(", ")));
        }
        let places = topology.places(topology.nodes);
        let pairs = places.iter().flat_map(|one| places.iter().map(move |other| (one, other)));
        let pairs = pairs.filter(|(one, other)| one.cluster == other.cluster);
        let round_trip_ms = pairs.map(|(one, other)| 2 * topology.one_way_ms(one, other)).max();
        if let Some(ms) = round_trip_ms.filter(|ms| *ms > ROUND_TRIP_MS_MAX) {
            remarks.push(format!(
                "a round trip of {ms} ms within a cluster is more than the {ROUND_TRIP_MS_MAX} ms that are supported"
            ));
        }
        if topology.has_sites && *topology.store_latency_ms.end() > STORE_LATENCY_MS_MAX {
            remarks.push(format!("a standby may not keep up with a store that takes more than {STORE_LATENCY_MS_MAX} ms"));
        }
        remarks
    }

    /// The largest error that it may give to the rate of a clock, in thousandths.
    #[must_use]
    pub fn clock_error_per_mille(&self) -> Option<u64> {
        let default = Fault::ClockRate.amount()?.default;
        let steps = self.steps.iter().map(|step| (&step.faults, step.by.as_ref()));
        let all = steps.chain(self.random.iter().map(|random| (&random.kinds, None)));
        let rates = all.filter(|(faults, _by)| faults.contains(&Fault::ClockRate));
        let rates = rates.map(|(_faults, by)| by.unwrap_or(&default));
        rates.map(|by| by.start().unsigned_abs().max(by.end().unsigned_abs())).max()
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

fn read_bounds(file: &Table<'_>, topology: &Topology) -> Parsed<Measurements> {
    let table = file.section("expect", &Measure::ALL.map(Measure::key))?;
    let mut bounds = Measurements::new();
    for measure in Measure::ALL {
        let Some(field) = table.get(measure.key()) else { continue };
        let bound = match measure {
            Measure::Rto | Measure::Rpo if !topology.has_sites => {
                let other = if measure == Measure::Rto { "write_pause" } else { "lost_writes" };
                let key = measure.key();
                return Err(field.error(format!("{key} needs sites; did you mean {other:?}?")));
            }
            Measure::LostWrites => field.count(0..=u32::MAX)?.into(),
            _ => field.time(0..=MS_MAX)?,
        };
        bounds.insert(measure, bound);
    }
    Ok(bounds)
}

impl Simulation {
    fn read(file: &Table<'_>) -> Parsed<Self> {
        let table = file.section(
            "simulation",
            &["snapshot_after", "cold_values", "compression", "task_delays"],
        )?;
        Ok(Self {
            snapshot_after_bytes: table.read("snapshot_after", |it| it.size(4_096..=1 << 30))?,
            has_cold_values: table.read("cold_values", Field::switch)?.unwrap_or_default(),
            has_compression: table.read("compression", Field::switch)?.unwrap_or_default(),
            has_task_delays: table.read("task_delays", Field::switch)?.unwrap_or_default(),
        })
    }
}

impl fmt::Display for Simulation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self != Self::default() {
            writeln!(out, "\n[simulation]")?;
        }
        if let Some(bytes) = self.snapshot_after_bytes {
            writeln!(out, "snapshot_after = {bytes}")?;
        }
        if self.has_cold_values {
            writeln!(out, "cold_values = true")?;
        }
        if self.has_compression {
            writeln!(out, "compression = true")?;
        }
        if self.has_task_delays {
            writeln!(out, "task_delays = true")?;
        }
        Ok(())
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
        self.bounds.iter().try_for_each(|(measure, bound)| match measure {
            Measure::LostWrites => writeln!(out, "{} = {bound}", measure.key()),
            _ => writeln!(out, "{} = {}", measure.key(), quoted_time(*bound)),
        })
    }
}

#[cfg(test)]
mod tests;
