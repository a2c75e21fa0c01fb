//! The settings of a scenario that only a simulation uses.

use std::{collections::BTreeMap, fmt, ops::RangeInclusive};

use serde::{Deserialize, Serialize};

use crate::scenario::{
    reader::{Field, MS_MAX, Parsed, Table},
    topology::Topology,
    units::{quoted_time, quoted_times, write_keys},
};

/// The longest round trip within a cluster, and the longest sync, that the product supports.
pub const SUPPORTED_MS_MAX: u64 = 1_000;

/// The section `[simulation]`.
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
    /// How long the cluster runs before the steps begin, in milliseconds; `None` if the seed chooses.
    pub start_delay_ms: Option<u64>,
    /// Whether the standby takes over as slowly as it can without a fault; `None` if the seed chooses.
    pub has_slow_takeover: Option<bool>,
    /// By the name of a node, how long a sync of its disk takes, in milliseconds.
    pub sync_times_ms: BTreeMap<String, RangeInclusive<u64>>,
}

impl Simulation {
    pub(crate) fn read(file: &Table<'_>, topology: &Topology) -> Parsed<Self> {
        let keys = Self::default().entries().map(|(key, _value)| key);
        let table = file.section("simulation", &[&keys[..], &["sync_times"]].concat())?;
        let places = topology.places();
        let names: Vec<_> = places.iter().map(|place| place.name.as_str()).collect();
        let sync_times = table.section("sync_times", &names)?.fields.into_iter();
        let sync_times_ms =
            sync_times.map(|node| Ok((node.key.to_owned(), node.times(1..=SUPPORTED_MS_MAX)?)));
        Ok(Self {
            snapshot_after_bytes: table.read("snapshot_after", |it| it.size(4_096..=1 << 30))?,
            has_cold_values: table.read("cold_values", Field::switch)?.unwrap_or_default(),
            has_compression: table.read("compression", Field::switch)?.unwrap_or_default(),
            has_task_delays: table.read("task_delays", Field::switch)?.unwrap_or_default(),
            start_delay_ms: table.read("start_delay", |field| field.time(0..=MS_MAX))?,
            has_slow_takeover: table.read("slow_takeover", Field::switch)?,
            sync_times_ms: sync_times_ms.collect::<Parsed<_>>()?,
        })
    }

    /// The keys except `sync_times`, with their values as TOML unless they have their defaults.
    fn entries(&self) -> [(&'static str, Option<String>); 6] {
        let switch = |is_on: bool| is_on.then(|| "true".to_owned());
        [
            ("snapshot_after", self.snapshot_after_bytes.map(|bytes| bytes.to_string())),
            ("cold_values", switch(self.has_cold_values)),
            ("compression", switch(self.has_compression)),
            ("task_delays", switch(self.has_task_delays)),
            ("start_delay", self.start_delay_ms.map(quoted_time)),
            ("slow_takeover", self.has_slow_takeover.map(|is_slow| is_slow.to_string())),
        ]
    }
}

impl fmt::Display for Simulation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self != Self::default() {
            writeln!(out, "\n[simulation]")?;
        }
        write_keys(out, &self.entries())?;
        let mut sync_times = self.sync_times_ms.iter();
        sync_times
            .try_for_each(|(node, ms)| writeln!(out, "sync_times.{node} = {}", quoted_times(ms)))
    }
}
