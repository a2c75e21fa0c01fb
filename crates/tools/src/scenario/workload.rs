//! The simulated clients of a scenario.

use std::{collections::BTreeSet, fmt, ops::RangeInclusive};

use serde::{Deserialize, Serialize};

use crate::scenario::{
    reader::{Field, Parsed, Table},
    units::{Unit, quoted_time, quoted_times},
};

const CLIENTS_MAX: u32 = 64;

/// The highest rate of a flood, in calls per second.
const FLOOD_RATE_MAX: u32 = 5_000;

/// Some clients have to write so often, or a recovery cannot be told from an outage.
const SOLE_PAUSE_MS_MAX: u64 = 500;

/// The API that the clients use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Api {
    /// The HTTP API.
    Native,
    /// The etcd v3 API.
    Etcd,
    /// One client the first, the next one the second.
    Both,
}

const APIS: [(&str, Api); 3] = [("native", Api::Native), ("etcd", Api::Etcd), ("both", Api::Both)];

/// What a flooding client sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FloodCall {
    /// Writes of one key.
    Put,
    /// Linearizable lists of a prefix.
    List,
}

const FLOOD_CALLS: [(&str, FloodCall); 2] = [("put", FloodCall::Put), ("list", FloodCall::List)];

/// What a user is granted and then loses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RevokedRight {
    /// Reading and writing a key.
    #[default]
    Key,
    /// Administration, of which much does not go through the log. This needs a run in which every
    /// node reaches the leader: any other node trusts its own copy of the roles.
    RootRole,
    /// Space for writing a key, which a limit of the role takes away.
    Space,
}

/// Which clients run where a file does not say so.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClientMix {
    /// Every key of the workload has its default.
    Default,
    /// The clients only put and get. Leases would make a primary site archive its writes early.
    Plain,
    /// The seed draws the API and the number of clients of each kind.
    Varied,
}

impl ClientMix {
    /// All mixes, with their names in a file.
    pub const NAMES: [(&str, Self); 3] =
        [("default", Self::Default), ("plain", Self::Plain), ("varied", Self::Varied)];

    /// Its name in a file.
    #[must_use]
    pub const fn name(self) -> &'static str {
        Self::NAMES[self as usize].0
    }
}

/// The section `[workload]`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Workload {
    /// `None` if the seeds take all mixes in turn.
    pub mix: Option<ClientMix>,
    /// The keys that the file sets. No mix changes their values.
    pub given_keys: BTreeSet<String>,
    /// The API.
    pub api: Api,
    /// The clients that write and read shared keys through any node.
    pub writers: u32,
    /// The number of those keys.
    pub keys: u64,
    /// The pause between two of their calls, in milliseconds.
    pub pause_ms: RangeInclusive<u64>,
    /// The percentage of stale reads among their calls.
    pub stale_percent: u64,
    /// The length of their values.
    pub value_bytes: usize,
    /// The clients of each node that write only through it.
    pub local_writers: u32,
    /// The pause between two of their writes, in milliseconds.
    pub local_pause_ms: RangeInclusive<u64>,
    /// The clients that watch all keys.
    pub watchers: u32,
    /// For how long a watcher of the etcd API stops reading now and then, in milliseconds.
    pub watcher_pause_ms: RangeInclusive<u64>,
    /// The clients that compete for a key with a short lease.
    pub leases: u32,
    /// The clients that wait for locks and hold them.
    pub locks: u32,
    /// The time to live of their leases in milliseconds.
    pub lock_ttl_ms: u64,
    /// Whether a client deletes some of their keys and leases.
    pub removes_locks: bool,
    /// The clients that compact the history.
    pub compactors: u32,
    /// The clients that read old revisions.
    pub history_readers: u32,
    /// The calls per second of a client that does not wait for responses; 0 for no such client.
    pub flood_rate: u32,
    /// What that client sends.
    pub flood_call: FloodCall,
    /// The pause between two of their reads, in milliseconds. No file sets this or what follows.
    pub history_pause_ms: RangeInclusive<u64>,
    /// The pause of a local writer after a failed call, in milliseconds.
    pub local_retry_ms: RangeInclusive<u64>,
    /// Whether each node also has a client that reads only there, as often as a local writer writes.
    pub has_local_readers: bool,
    /// Whether authentication is enabled, and a permission is repeatedly granted and revoked.
    pub has_auth: bool,
    /// The pause between two revocations in milliseconds.
    pub revoker_pause_ms: u64,
    /// What is granted and revoked.
    #[serde(skip)]
    pub revoked_right: RevokedRight,
}

impl Default for Workload {
    fn default() -> Self {
        Self {
            mix: None,
            given_keys: BTreeSet::new(),
            api: Api::Native,
            writers: 4,
            keys: 6,
            pause_ms: 40..=160,
            stale_percent: 8,
            value_bytes: 16,
            local_writers: 1,
            local_pause_ms: 200..=300,
            watchers: 1,
            watcher_pause_ms: 200..=1_500,
            leases: 2,
            locks: 0,
            lock_ttl_ms: 10_000,
            removes_locks: false,
            compactors: 0,
            history_readers: 0,
            flood_rate: 0,
            flood_call: FloodCall::Put,
            history_pause_ms: 20..=120,
            local_retry_ms: 20..=60,
            has_local_readers: false,
            has_auth: false,
            revoker_pause_ms: 0,
            revoked_right: RevokedRight::Key,
        }
    }
}

impl Workload {
    /// Whether the writers only put and get, without sessions or leases.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.mix == Some(ClientMix::Plain)
    }

    pub(crate) fn read(file: &Table<'_>) -> Parsed<Self> {
        let default = Self::default();
        let table = file.section("workload", &default.entries().map(|(key, _value)| key))?;
        let count = |key, least, default: u32| {
            Ok(table.read(key, |field| field.count(least..=CLIENTS_MAX))?.unwrap_or(default))
        };
        let percent = |field: Field<'_>| {
            Ok(field.amounts(Unit::Thousandths, &(0..=900))?.end().unsigned_abs() / 10)
        };
        let local_writers = count("local_writers", 0, default.local_writers)?;
        let longest_ms = if local_writers == 0 { SOLE_PAUSE_MS_MAX } else { 5_000 };
        let pause_ms = table.read("pause", |field| field.times(1..=longest_ms))?;
        let local_pause_ms =
            table.read("local_pause", |field| field.times(1..=SOLE_PAUSE_MS_MAX))?;
        let watcher_pause_ms = table.read("watcher_pause", |field| field.times(1..=10_000))?;
        let value_bytes = table.read("value_size", |field| field.size(0..=64 * 1024))?;
        let lock_ttl_ms = table.read("lock_ttl", |field| field.time(2_000..=60_000))?;
        Ok(Self {
            mix: table.read("mix", |field| field.choice("mix", &ClientMix::NAMES))?,
            given_keys: table.fields.iter().map(|field| field.key.to_owned()).collect(),
            api: table.read("api", |field| field.choice("API", &APIS))?.unwrap_or(default.api),
            writers: count("writers", 1, default.writers)?,
            keys: table
                .read("keys", |it| it.count(1..=CLIENTS_MAX))?
                .map_or(default.keys, u64::from),
            pause_ms: pause_ms.unwrap_or(default.pause_ms),
            stale_percent: table.read("stale_reads", percent)?.unwrap_or(default.stale_percent),
            value_bytes: value_bytes.map_or(default.value_bytes, |bytes| bytes as usize),
            local_writers,
            local_pause_ms: local_pause_ms.unwrap_or(default.local_pause_ms),
            watchers: count("watchers", 0, default.watchers)?,
            watcher_pause_ms: watcher_pause_ms.unwrap_or(default.watcher_pause_ms),
            leases: count("leases", 0, default.leases)?,
            locks: count("locks", 0, default.locks)?,
            lock_ttl_ms: lock_ttl_ms.unwrap_or(default.lock_ttl_ms),
            removes_locks: table.read("lock_removals", Field::switch)?.unwrap_or_default(),
            compactors: count("compactors", 0, default.compactors)?,
            history_readers: count("history_readers", 0, default.history_readers)?,
            flood_rate: table
                .read("flood_rate", |field| field.count(0..=FLOOD_RATE_MAX))?
                .unwrap_or_default(),
            flood_call: table
                .read("flood_call", |field| field.choice("call", &FLOOD_CALLS))?
                .unwrap_or(default.flood_call),
            ..default
        })
    }

    /// All keys, with their values as TOML.
    fn entries(&self) -> [(&'static str, String); 19] {
        let api = APIS.iter().filter(|(_name, api)| *api == self.api);
        [
            ("mix", self.mix.iter().map(|mix| format!("{:?}", mix.name())).collect()),
            ("api", api.map(|(name, _api)| format!("{name:?}")).collect()),
            ("writers", self.writers.to_string()),
            ("keys", self.keys.to_string()),
            ("pause", quoted_times(&self.pause_ms)),
            ("stale_reads", format!("\"{}%\"", self.stale_percent)),
            ("value_size", self.value_bytes.to_string()),
            ("local_writers", self.local_writers.to_string()),
            ("local_pause", quoted_times(&self.local_pause_ms)),
            ("watchers", self.watchers.to_string()),
            ("watcher_pause", quoted_times(&self.watcher_pause_ms)),
            ("leases", self.leases.to_string()),
            ("locks", self.locks.to_string()),
            ("lock_ttl", quoted_time(self.lock_ttl_ms)),
            ("lock_removals", self.removes_locks.to_string()),
            ("compactors", self.compactors.to_string()),
            ("history_readers", self.history_readers.to_string()),
            ("flood_rate", self.flood_rate.to_string()),
            ("flood_call", format!("{:?}", FLOOD_CALLS[self.flood_call as usize].0)),
        ]
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self != Self::default() {
            writeln!(out, "\n[workload]")?;
        }
        let entries = self.entries().into_iter().zip(Self::default().entries());
        let mut changed =
            entries.filter(|(own, default)| own != default || self.given_keys.contains(own.0));
        changed.try_for_each(|((key, value), _default)| writeln!(out, "{key} = {value}"))
    }
}
