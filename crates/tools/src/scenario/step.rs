//! The steps of a scenario, and its random faults.

use std::{fmt, ops::RangeInclusive};

use serde::{Deserialize, Serialize};

use crate::scenario::{
    fault::Fault,
    reader::{Field, MS_MAX, Parsed, Table, unknown},
    topology::{ROLES, Target, Topology},
    units::{quoted_times, quoted_words, write_keys},
};

/// The most steps in a file, and the most repetitions of anything.
pub(crate) const COUNT_MAX: u32 = 1_000;

/// One `[[step]]`: a fault, or a wait.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// Its line in the file.
    pub line: usize,
    /// When it begins.
    pub start: Start,
    /// The faults of which one is drawn; none for a wait.
    pub faults: Vec<Fault>,
    /// The nodes; none for the default of the fault.
    pub on: Vec<Target>,
    /// The amount of the fault, in milliseconds, thousandths, bytes or kbit/s.
    pub by: Option<RangeInclusive<i64>>,
    /// The least time for which it lasts, in milliseconds.
    pub for_ms: Option<RangeInclusive<u64>>,
    /// It lasts until so many writes were acknowledged.
    pub writes: u32,
    /// How often it is played in a row.
    pub repeat: u32,
}

/// When a step begins; the time is drawn from the range, in milliseconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Start {
    /// After the beginning of the round.
    At(RangeInclusive<u64>),
    /// After the end of the earlier steps.
    After(RangeInclusive<u64>),
}

/// The section `[random]`: faults on single nodes, beside the steps.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RandomFaults {
    /// The line of `kinds`.
    pub line: usize,
    /// The faults that are drawn from.
    pub kinds: Vec<Fault>,
    /// How many are drawn.
    pub count: u32,
    /// The time between two beginnings, in milliseconds.
    pub every_ms: RangeInclusive<u64>,
    /// The time for which each lasts, in milliseconds.
    pub for_ms: RangeInclusive<u64>,
}

impl Step {
    /// A wait of no time after the earlier steps.
    pub const EMPTY: Self = Self {
        line: 0,
        start: Start::After(0..=0),
        faults: Vec::new(),
        on: Vec::new(),
        by: None,
        for_ms: None,
        writes: 0,
        repeat: 1,
    };

    pub(crate) fn read_all(file: &Table<'_>, topology: &Topology) -> Parsed<Vec<Self>> {
        let (mut steps, mut latest_ms) = (Vec::<Self>::new(), 0);
        for field in file.read("step", Field::items)?.unwrap_or_default() {
            let step = Self::read(field, topology)?;
            if let Start::At(ms) = &step.start {
                if *ms.start() < latest_ms {
                    return Err(field.error("steps begin in their order, so at must not go back"));
                }
                latest_ms = *ms.start();
            }
            if step.on.contains(&Target::Same) && steps.iter().all(|it| it.faults.is_empty()) {
                return Err(field.error("\"same\" needs an earlier step with a fault"));
            }
            if steps.len() == COUNT_MAX as usize {
                return Err(field.error(format!("a file has at most {COUNT_MAX} steps")));
            }
            steps.push(step);
        }
        Ok(steps)
    }

    fn read(field: Field<'_>, topology: &Topology) -> Parsed<Self> {
        let keys = ["at", "after", "fault", "on", "by", "for", "writes", "repeat"];
        let table = field.table()?.only(&keys)?;
        let times = |key| table.read(key, |field| field.times(0..=MS_MAX));
        let faults = table.read("fault", read_faults)?.unwrap_or_default();
        let targets = |on: Field<'_>| {
            on.items()?.into_iter().map(|it| Target::read(it, topology)).collect::<Parsed<_>>()
        };
        let step = Self {
            line: table.get("fault").unwrap_or(field).line(),
            start: match (times("at")?, times("after")?) {
                (Some(_), Some(_)) => return Err(field.error("give at or after, not both")),
                (Some(at), None) => Start::At(at),
                (None, after) => Start::After(after.unwrap_or(0..=0)),
            },
            on: table.read("on", targets)?.unwrap_or_default(),
            by: table.read("by", |by| read_amount(by, &faults))?,
            for_ms: times("for")?,
            writes: table.read("writes", |it| it.count(1..=COUNT_MAX))?.unwrap_or(0),
            repeat: table.read("repeat", |it| it.count(1..=COUNT_MAX))?.unwrap_or(1),
            faults,
        };
        let needs_nodes = step.faults.iter().any(|fault| !fault.is_on_all_by_default());
        let cause = if needs_nodes && step.on.is_empty() {
            "this fault needs nodes, such as on = \"leader\""
        } else if step.faults.is_empty() && (!step.on.is_empty() || !step.has_end()) {
            "a step needs a fault, or only for or writes to wait"
        } else if step.repeat > 1 && (matches!(step.start, Start::At(_)) || !step.has_end()) {
            "a step with repeat needs for or writes, and after in place of at"
        } else {
            return Ok(step);
        };
        Err(field.error(cause))
    }

    /// Whether it ends before the run does.
    pub(crate) const fn has_end(&self) -> bool {
        self.for_ms.is_some() || self.writes > 0
    }
}

/// Sorts the faults, so that their order in the file does not matter. The most disruptive come first.
fn read_faults(field: Field<'_>) -> Parsed<Vec<Fault>> {
    let faults = field.items()?.into_iter().map(|item| item.choice("fault", Fault::NAMES));
    let mut faults = faults.collect::<Parsed<Vec<_>>>()?;
    faults.sort_by_key(|fault| (!fault.takes_nodes_out(), *fault));
    Ok(faults)
}

fn read_amount(by: Field<'_>, faults: &[Fault]) -> Parsed<RangeInclusive<i64>> {
    let [fault] = faults else { return Err(by.error("by needs a step with one fault")) };
    let amount = fault.amount().ok_or_else(|| by.error(format!("{fault} has no amount")))?;
    let range = by.amounts(amount.unit, &amount.valid)?;
    if range == (0..=0) { Err(by.error("a fault by 0 has no effect")) } else { Ok(range) }
}

impl Target {
    /// Whether it selects one of several possible nodes.
    pub(crate) const fn is_a_choice(&self) -> bool {
        matches!(self, Self::Follower | Self::Random)
    }

    /// Whether a failover between sites changes the nodes that it selects.
    pub(crate) const fn depends_on_the_primary(&self) -> bool {
        self.is_a_choice()
            || matches!(self, Self::Leader | Self::ZoneOfLeader | Self::Primary | Self::Standby)
    }

    fn read(field: Field<'_>, topology: &Topology) -> Parsed<Self> {
        let zones = topology.zones.iter().map(|(name, _nodes)| Self::Zone(name.clone()));
        let nodes: Vec<_> =
            topology.places().into_iter().map(|place| Self::Node(place.name)).collect();
        let word = field.text()?;
        if let Some(node) =
            word.strip_prefix("node ").and_then(|it| nodes.get(it.parse::<usize>().ok()?))
        {
            return Ok(node.clone());
        }
        let all: Vec<_> =
            ROLES.map(|(_name, role)| role).into_iter().chain(zones).chain(nodes).collect();
        match all.iter().find(|target| target.to_string() == word) {
            Some(Self::Primary | Self::Standby | Self::Witness) if !topology.has_sites => {
                Err(field.error(format!("{word:?} needs sites in [topology]")))
            }
            Some(Self::ZoneOfLeader) if topology.zones.is_empty() => {
                Err(field.error(format!("{word:?} needs zones in [topology]")))
            }
            Some(target) => Ok(target.clone()),
            None => {
                let words: Vec<_> = all.iter().map(ToString::to_string).collect();
                Err(field.error(unknown("zone or node", word, &words)))
            }
        }
    }
}

impl RandomFaults {
    pub(crate) fn read(field: Field<'_>) -> Parsed<Self> {
        let table = field.table()?.only(&["kinds", "count", "every", "for"])?;
        let kinds = table.get("kinds").ok_or_else(|| field.error("[random] needs kinds"))?;
        let times = |key| table.read(key, |field| field.times(1..=MS_MAX));
        Ok(Self {
            line: kinds.line(),
            kinds: read_faults(kinds)?,
            count: table.read("count", |it| it.count(1..=COUNT_MAX))?.unwrap_or(10),
            every_ms: times("every")?.unwrap_or(500..=3_000),
            for_ms: times("for")?.unwrap_or(100..=3_000),
        })
    }
}

impl fmt::Display for Target {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Zone(name) | Self::Node(name) => out.write_str(name),
            role => {
                let mut names = ROLES.into_iter().filter(|(_name, it)| it == role);
                names.try_for_each(|(name, _target)| out.write_str(name))
            }
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "\n[[step]]")?;
        match &self.start {
            Start::At(ms) => writeln!(out, "at = {}", quoted_times(ms))?,
            Start::After(ms) if *ms.end() > 0 => writeln!(out, "after = {}", quoted_times(ms))?,
            Start::After(_at_once) => {}
        }
        let by = self.by.as_ref().and_then(|by| self.faults.first()?.show_amount(by));
        let keys = [
            ("fault", (!self.faults.is_empty()).then(|| quoted_words(&self.faults))),
            ("on", (!self.on.is_empty()).then(|| quoted_words(&self.on))),
            ("by", by.map(|by| format!("\"{by}\""))),
            ("for", self.for_ms.as_ref().map(quoted_times)),
            ("writes", (self.writes > 0).then(|| self.writes.to_string())),
            ("repeat", (self.repeat > 1).then(|| self.repeat.to_string())),
        ];
        write_keys(out, &keys)
    }
}

impl fmt::Display for RandomFaults {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "\n[random]\nkinds = {}\ncount = {}", quoted_words(&self.kinds), self.count)?;
        let (every, lasts) = (quoted_times(&self.every_ms), quoted_times(&self.for_ms));
        writeln!(out, "every = {every}\nfor = {lasts}")
    }
}
