//! A cluster of real nodes in simulated time, and the operations on it.
//!
//! One thread advances all hosts in steps of one simulated millisecond. After each step the state
//! of every node is recorded. Between the steps a scenario injects faults: it cuts links, stops
//! processes, or cuts the power. Nothing here waits for real time.

mod faults;
mod host;
mod members;
mod node_observer;
mod open_loop;
mod operator_actions;
mod processes;
mod spec;
pub(crate) mod task_ids;

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use mainstay_consensus::{Consensus, Election, Versions};
use mainstay_kv::{
    command::KeyRange,
    query::{KeyValue, RangeQuery},
};
use turmoil::Sim;

use self::{
    faults::{Links, OpenFaults},
    host::Seat,
    node_observer::{Observation, Seen},
};
use crate::{
    checkers::{NodeState, durability::Replica},
    history::Found,
    planted_bugs,
    record::SharedRecord,
    rng::Dice,
    simulated::{
        addresses::{EPOCH_MS, host_name},
        bucket::SimulatedBucket,
        disk::DiskCounters,
        trace::Trace,
    },
    timeline::{EventKind, Role},
};

pub use self::faults::FaultId;
pub use self::spec::{Shape, SitesShape};
pub(crate) use self::spec::{WITNESS, storage_options};

/// The host name of all clients.
pub(crate) const CLIENTS: &str = "clients";

/// Why a run ended before its scenario was complete.
#[derive(Debug)]
enum Over {
    /// A node panicked, with this message.
    Broken(String),
    /// The planted bug was detected, so the run need not continue.
    Caught,
}

/// A simulated cluster; see the module comment.
pub struct Cluster {
    sim: Sim<'static>,
    shape: Shape,
    seats: Vec<Seat>,
    bucket: SimulatedBucket,
    up: Vec<bool>,
    paused: Vec<bool>,
    observations: Vec<Observation>,
    identities: BTreeMap<u64, u32>,
    trace: Trace,
    record: SharedRecord,
    dice: Dice,
    next_fault: u32,
    /// Whether the operator runs a node on each host.
    in_use: Vec<bool>,
    /// Node ids whose disk was lost or damaged.
    lost_ids: BTreeSet<u64>,
    links: Links,
    open_faults: OpenFaults,
    over: Option<Over>,
    crash_points: BTreeMap<&'static str, u64>,
    operator_calls: Option<tokio::sync::mpsc::UnboundedSender<operator_actions::OperatorCall>>,
}

impl Cluster {
    /// Creates a cluster. Its processes start with the first step.
    #[must_use]
    pub fn new(seed: u64, shape: Shape, trace: Trace, record: SharedRecord) -> Self {
        task_ids::align();
        let mut sim = turmoil::Builder::new()
            .rng_seed(Dice::derive(seed, "network", 0).next_u64())
            .epoch(UNIX_EPOCH + Duration::from_millis(EPOCH_MS))
            .simulation_duration(Duration::from_secs(1_000_000))
            .tick_duration(Duration::from_millis(1))
            .min_message_latency(Duration::from_millis(shape.link_ms_min))
            .max_message_latency(Duration::from_millis(shape.link_ms_max))
            .tcp_capacity(65_536)
            .enable_random_order()
            .build();
        sim.set_message_latency_curve(shape.link_curve);
        let order = Arc::default();
        let bucket = SimulatedBucket::new(seed);
        let founders = shape.nodes as usize;
        let seats: Vec<Seat> = (0..shape.nodes + shape.spares)
            .map(|number| {
                Seat::new(seed, number, &shape, trace.clone(), &bucket, Arc::clone(&order))
            })
            .collect();
        for seat in &seats {
            let seat = seat.clone();
            sim.host(host_name(seat.number), move || seat.clone().run());
        }
        for spare in seats.iter().skip(founders) {
            // Spare hosts are stopped before their first step.
            sim.crash(host_name(spare.number));
        }
        let count = seats.len();
        let founds: Vec<bool> = (0..count).map(|number| number < founders).collect();
        {
            let mut record = record.lock();
            if shape.sites.is_none() {
                record.watch_over();
            }
            record.in_use = (0..shape.nodes).collect();
        }
        Self {
            sim,
            seats,
            bucket,
            up: founds.clone(),
            paused: vec![false; count],
            observations: (0..count).map(|_seat| Observation::default()).collect(),
            identities: BTreeMap::new(),
            trace,
            record,
            dice: Dice::derive(seed, "scenario", 0),
            next_fault: 0,
            in_use: founds,
            lost_ids: BTreeSet::new(),
            links: Links::default(),
            open_faults: OpenFaults::default(),
            over: None,
            crash_points: BTreeMap::new(),
            operator_calls: None,
            shape,
        }
    }

    /// Adds the host that runs all clients.
    pub(crate) fn add_clients<F>(&mut self, clients: F)
    where
        F: Future<Output = turmoil::Result> + 'static,
    {
        self.sim.client(CLIENTS, clients);
    }

    /// The parameters of the cluster.
    #[must_use]
    pub const fn shape(&self) -> &Shape {
        &self.shape
    }

    /// The object store of the archive, if the cluster has one.
    #[must_use]
    pub const fn bucket(&self) -> &SimulatedBucket {
        &self.bucket
    }

    /// The random numbers of the scenario.
    pub const fn dice(&mut self) -> &mut Dice {
        &mut self.dice
    }

    /// The simulated time in microseconds.
    #[must_use]
    pub fn now_us(&self) -> u64 {
        u64::try_from(self.sim.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// The message of a panic that ended the run.
    #[must_use]
    pub fn broken(&self) -> Option<&str> {
        match &self.over {
            Some(Over::Broken(text)) => Some(text),
            Some(Over::Caught) | None => None,
        }
    }

    /// Whether the run has ended early, because a node panicked or the planted bug was detected.
    /// Simulated time stops then.
    #[must_use]
    pub const fn is_over(&self) -> bool {
        self.over.is_some()
    }

    /// The nodes that the operator runs, whether they are up or not. Initially these are the
    /// founding nodes.
    pub fn nodes(&self) -> impl Iterator<Item = u32> + use<> {
        let used: Vec<u32> = self.places().filter(|node| self.in_use[at(*node)]).collect();
        used.into_iter()
    }

    /// All hosts, including spare ones.
    fn places(&self) -> impl Iterator<Item = u32> + use<> {
        0..self.shape.nodes + self.shape.spares
    }

    /// Whether the node's process is running.
    #[must_use]
    pub fn is_up(&self, node: u32) -> bool {
        self.up[at(node)]
    }

    /// The Raft state of the node, while its process is running.
    #[must_use]
    pub fn state(&self, node: u32) -> Option<NodeState> {
        self.observations[at(node)].state()
    }

    /// The consensus of the node, while its process is running.
    pub(crate) fn consensus(&self, node: u32) -> Option<Consensus> {
        self.seats[at(node)].consensus()
    }

    /// The leader with the highest term, if there is one.
    #[must_use]
    pub fn leader(&self) -> Option<u32> {
        self.nodes()
            .filter_map(|node| Some((node, self.state(node)?)))
            .filter(|(_node, state)| state.role == Role::Leader)
            .max_by_key(|(_node, state)| state.term)
            .map(|(node, _state)| node)
    }

    /// The last change of leader with its reason as recorded by the node, while its process is
    /// running.
    #[must_use]
    pub fn newest_election(&self, node: u32) -> Option<Election> {
        self.seats[at(node)].consensus()?.elections(1).pop()
    }

    /// The number of voters according to the leader; `None` without a leader.
    #[must_use]
    pub fn voters(&self) -> Option<usize> {
        let status = self.seats[at(self.leader()?)].consensus()?.status();
        Some(status.members.values().filter(|member| member.voter).count())
    }

    /// Sets the supported protocol and format versions of the node, from its next start on.
    pub fn set_versions(&self, node: u32, versions: Versions) {
        self.seats[at(node)].set_versions(versions);
    }

    /// The replicated format that is in force on the node; `None` until it has applied a command.
    #[must_use]
    pub fn format(&self, node: u32) -> Option<u64> {
        let consensus = self.seats[at(node)].consensus()?;
        consensus.read(|store| (store.sequence() > 0).then(|| store.settings().format))
    }

    /// Why the node's process ended by itself; `None` if it did not.
    #[must_use]
    pub fn ended(&self, node: u32) -> Option<String> {
        self.seats[at(node)].ended()
    }

    /// Whether the node's storage has failed. It stays so until the process is restarted.
    #[must_use]
    pub fn storage_failed(&self, node: u32) -> bool {
        let consensus = self.seats[at(node)].consensus();
        consensus.is_some_and(|consensus| consensus.storage_failure().borrow().is_some())
    }

    /// The sizes of the node's log and of its store in bytes; `None` while its process is not
    /// running.
    #[must_use]
    pub fn log_and_state_bytes(&self, node: u32) -> Option<(u64, u64)> {
        let consensus = self.seats[at(node)].consensus()?;
        let log = consensus.storage()?.log_bytes();
        Some((log, consensus.read(|store| store.space().bytes)))
    }

    /// The counters of the node's disk.
    #[must_use]
    pub fn disk_counters(&self, node: u32) -> DiskCounters {
        self.seats[at(node)].disk.counters()
    }

    /// The crash point at which a task of the node has blocked. Each is reported once.
    #[must_use]
    pub fn sprung(&mut self, node: u32) -> Option<&'static str> {
        let site = self.seats[at(node)].saboteur.sprung()?;
        *self.crash_points.entry(site).or_default() += 1;
        Some(site)
    }

    /// How often a task of the node was delayed at a point where order matters.
    #[must_use]
    pub fn delays(&self, node: u32) -> u64 {
        self.seats[at(node)].saboteur.delays()
    }

    /// How often each crash point was reached.
    #[must_use]
    pub const fn crash_points(&self) -> &BTreeMap<&'static str, u64> {
        &self.crash_points
    }

    /// Advances the simulation by `ms` milliseconds.
    pub fn run_ms(&mut self, ms: u64) {
        for _step in 0..ms {
            if !self.step() {
                return;
            }
        }
    }

    /// Advances the simulation until `done` returns true, for at most `ms_max` milliseconds.
    /// Returns whether it did.
    pub fn run_until(&mut self, ms_max: u64, mut done: impl FnMut(&mut Self) -> bool) -> bool {
        for _step in 0..ms_max {
            if done(self) {
                return true;
            }
            if !self.step() {
                return false;
            }
        }
        done(self)
    }

    /// Advances the simulation by one millisecond. Returns false if the run has ended.
    fn step(&mut self) -> bool {
        if self.is_over() {
            return false;
        }
        self.trace.set_now_us(self.now_us());
        self.seats.iter().for_each(Seat::step_begins);
        let sim = &mut self.sim;
        let stepped = catch_unwind(AssertUnwindSafe(|| sim.step()));
        let broken = match stepped {
            Ok(Ok(_all_clients_done)) => None,
            Ok(Err(error)) => Some(error.to_string()),
            Err(panic) => {
                let text = panic.downcast_ref::<String>().cloned();
                Some(text.unwrap_or_else(|| "a node panicked".to_owned()))
            }
        };
        let broken = self.seats.iter().find_map(Seat::panicked).or(broken);
        // The panic hook also records the location.
        self.over = broken.map(|text| Over::Broken(crate::panics::take().unwrap_or(text)));
        self.look();
        if !self.is_over() && self.shape.planted.is_some_and(|bug| self.was_seen(bug)) {
            self.over = Some(Over::Caught);
        }
        crate::watchdog::step_ended();
        !self.is_over()
    }

    /// Whether a rule that the planted bug breaks was violated.
    fn was_seen(&self, bug: &str) -> bool {
        self.record.lock().violations.iter().any(|violation| {
            planted_bugs::find(bug).is_some_and(|plant| plant.rules.contains(&violation.rule))
        })
    }

    /// Processes the events of all nodes before their states, because the state of one node may
    /// depend on events of another in the same step.
    fn look(&mut self) {
        let looks: Vec<_> = self.places().map(|node| (node, self.look_at(node))).collect();
        let now_us = self.now_us();
        let mut record = self.record.lock();
        let (mut events, mut states) = (Vec::new(), Vec::new());
        for (node, seen) in looks {
            events.extend(seen.events.into_iter().map(|(order, event)| (order, node, event)));
            for kind in seen.kinds {
                record.happened(now_us, Some(node), kind);
            }
            states.extend(seen.state.map(|state| (node, state)));
        }
        events.sort_by_key(|(order, node, _event)| (*order, *node));
        for (_order, node, event) in events {
            record.node_event(now_us, node, event);
        }
        for (node, state) in states {
            let numbers = [state.term, state.last.unwrap_or(0), state.applied.unwrap_or(0)];
            self.trace.record(state.role.as_str(), node, &numbers, &[]);
            record.node_state(now_us, node, state);
        }
        record.step_ended(now_us);
    }

    fn look_at(&mut self, node: u32) -> Seen {
        let seat = &self.seats[at(node)];
        let notes = seat.saboteur.take_notes();
        if !self.up[at(node)] {
            return Seen::default();
        }
        for note in &notes {
            self.trace.record(note.step, node, &note.numbers, &[]);
        }
        let consensus = seat.consensus();
        let observation = &mut self.observations[at(node)];
        let seen =
            observation.look(seat.incarnation(), consensus.as_ref(), notes, &self.identities);
        let identity = self.observations[at(node)].identity();
        if identity != 0 && !self.identities.contains_key(&identity) {
            self.identities.insert(identity, node);
            self.record.lock().members.insert(identity, node);
        }
        seen
    }

    fn happened(&self, node: Option<u32>, kind: EventKind) {
        self.record.lock().happened(self.now_us(), node, kind);
    }

    /// Adds a comment of the scenario to the timeline.
    pub fn note(&self, text: impl Into<String>) {
        self.happened(None, EventKind::Note(text.into()));
    }

    /// The complete store of a running node.
    #[must_use]
    pub fn replica(&self, node: u32) -> Option<Replica> {
        let consensus = self.seats[at(node)].consensus()?;
        consensus.read(|store| {
            let pairs = store.range(&RangeQuery::new(KeyRange::all())).ok()?.pairs;
            let found =
                |pair: KeyValue| Found { value: pair.value, mod_revision: pair.mod_revision };
            Some(Replica {
                node,
                sequence: store.sequence(),
                revision: store.revision(),
                state_hash: store.hash(),
                pairs: pairs.into_iter().map(|pair| (pair.key.clone(), found(pair))).collect(),
            })
        })
    }
}

fn at(node: u32) -> usize {
    node as usize
}
