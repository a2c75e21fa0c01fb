//! Reads a scenario file with the configuration that it names, and checks it.

use std::path::Path;

use crate::scenario::{
    bounds::{self, Preconditions},
    error::{LineError, ScenarioError},
    fault::Fault,
    file::ScenarioFile,
    measure::AFTERMATH_MS,
    options::{self, GivenOption, NodeOptions},
    player::MissedStep,
    reader::{self, Field, Parsed, Table, unknown},
    rehearsal,
    simulation::Simulation,
    step::{COUNT_MAX, RandomFaults, Start, Step},
    topology::{Target, Topology},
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

const FILE_BYTES_MAX: u64 = 1024 * 1024;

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
        file.note_missed_steps();
        file.bounds = bounds::read(&table, &file.preconditions()).map_err(invalid(path))?;
        Ok(file)
    }

    /// Reads a file with as many nodes as the option `bootstrap` lists. Fails if its topology or
    /// its steps need another number.
    fn read_for_founders(table: &Table<'_>, given: Vec<GivenOption>) -> Parsed<Self> {
        let Some(founders) = options::founders(&given) else {
            return Self::read(table, given, None);
        };
        let file = match Self::read(table, given.clone(), Some(founders)) {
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
            return Err(LineError {
                line: source.map_or(1, Field::line),
                cause: format!(
                    "a cluster of this file has {nodes} nodes, but the option bootstrap lists \
                     {founders}; change the topology and the steps, or list {nodes} nodes in \
                     bootstrap in [options]"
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
            topology,
            ..Self::default()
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

    /// The error for random faults that all need a second node, in a cluster of one.
    fn faults_without_effect(&self) -> Option<LineError> {
        let random = self.random.as_ref()?;
        let is_alone = self.topology.nodes == 1 && !self.topology.has_sites;
        (is_alone && random.kinds.iter().all(|kind| kind.is_between_nodes())).then(|| LineError {
            line: random.line,
            cause: "none of these faults has an effect on a single node; add nodes or other faults"
                .to_owned(),
        })
    }

    fn note_missed_steps(&mut self) {
        let missed = rehearsal::missed_steps(self);
        self.seed_dependent_steps = missed.sometimes.iter().map(|missed| missed.step).collect();
        self.warnings.extend(missed.always.iter().map(MissedStep::warning));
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
        self.faults_without_effect().map_or(Ok(()), Err)?;
        match self.faults().find(|(_line, fault)| *fault == Fault::StoreOutage) {
            Some((line, fault)) if !self.options.has_archive => Err(LineError {
                line,
                cause: format!("{fault} needs sites, or the option archive"),
            }),
            _ => Ok(()),
        }
    }
}

fn invalid(path: &Path) -> impl Fn(LineError) -> ScenarioError {
    move |mistake| ScenarioError::Invalid { path: path.to_owned(), mistake }
}

fn read_text(path: &Path) -> Result<String, ScenarioError> {
    let read = mainstay_node::read_text_within(path, FILE_BYTES_MAX, "it is larger than 1 MiB");
    read.map_err(|source| ScenarioError::Unreadable { path: path.to_owned(), source })
}

fn read_config(path: &Path) -> Result<Vec<GivenOption>, ScenarioError> {
    let text = read_text(path)?;
    mainstay_node::Options::from_toml(&text, path)?;
    let tree = reader::parse(&text).map_err(invalid(path))?;
    options::given(&text, &Table::of(&text, &tree), "").map_err(invalid(path))
}

#[cfg(test)]
mod tests;
