//! A cluster of real nodes in simulated time, and the operations on it.
//!
//! One thread advances all hosts in steps, usually of one simulated millisecond. After each step
//! the state of every node is recorded. Between the steps a scenario injects faults: it cuts links,
//! stops processes, or cuts the power. Nothing here waits for real time.
//!
//! With two sites, the hosts form several clusters; what is said of "the" leader or members is said
//! of the primary.

mod cold_values;
mod disk_damage;
mod fault_effects;
mod faults;
mod health;
mod host;
mod members;
mod node_observer;
mod open_loop;
mod operator_actions;
mod permissions;
mod processes;
pub(crate) mod releases;
mod repairs;
mod spec;
mod speeds;
mod store_damage;
pub(crate) mod task_ids;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use mainstay_client::diagnosis::NodeView;
use mainstay_consensus::LocalNode;
use mainstay_kv::{
    command::KeyRange,
    query::{KeyValue, RangeQuery},
};
use mainstay_node::Config;
use mainstay_peer::message::Election;
use mainstay_replica::versions::Versions;
use mainstay_tools::scenario::LinkEnd;
use mainstay_world::{CrashPoint, Rng};
use turmoil::Sim;

use self::{
    fault_effects::ActiveFault,
    host::Host,
    node_observer::{NodeObserver, StepObservation},
    repairs::SeenRepairs,
    store_damage::SeenDamage,
};
use crate::{
    checkers::{ObservedRaftState, durability::FinalReplicaContent},
    history::ValueRead,
    planted_bugs,
    record::SharedRunRecord,
    simulated::{
        addresses::{EPOCH_MS, host_name},
        bucket::SimulatedBucket,
        connections::Connections,
        disk::{DiskCounters, DiskFaults},
        trace::Trace,
    },
    timeline::{EventKind, Role},
};

pub use self::faults::FaultId;
pub(crate) use self::operator_actions::PendingCall;
pub use self::repairs::RepairCounts;
pub use self::spec::{ClusterSpec, SitesSpec};
pub(crate) use self::spec::{SPARE_WITNESS, WITNESS, archive_keys, storage_options};
pub use crate::slowest_times::SlowestTimes;

/// The host name of all clients.
pub(crate) const CLIENTS: &str = "clients";

/// Why a run ended before its scenario was complete.
#[derive(Debug)]
enum RunAbortReason {
    /// A node panicked, with this message.
    Panicked(String),
    /// The planted bug was detected, so the run need not continue.
    BugDetected,
}

/// A simulated cluster: its hosts, its network, and the faults that are active.
pub struct Cluster {
    sim: Sim<'static>,
    spec: ClusterSpec,
    hosts: Vec<Host>,
    bucket: SimulatedBucket,
    connections: Connections,
    up: Vec<bool>,
    observers: Vec<NodeObserver>,
    identities: BTreeMap<u64, u32>,
    trace: Trace,
    record: SharedRunRecord,
    rng: Rng,
    /// For speeds and rests, so that a seed has the same faults with and without them.
    pub(crate) pace_rng: Rng,
    next_fault: u32,
    /// Whether the operator runs a node on each host.
    in_use: Vec<bool>,
    /// Node ids whose disk was lost or damaged.
    lost_ids: BTreeSet<u64>,
    /// By its ends in order, what the distance adds to each message of a link. It is no fault.
    distances_ms: BTreeMap<(LinkEnd, LinkEnd), RangeInclusive<u64>>,
    usual_disks: Vec<DiskFaults>,
    /// By their numbers in the timeline.
    active_faults: BTreeMap<u32, ActiveFault>,
    seen_damage: SeenDamage,
    seen_repairs: SeenRepairs,
    health_checkers: BTreeMap<u32, crate::checkers::health::HealthChecker>,
    /// The newest view of each node, and when it was taken.
    views: BTreeMap<u32, (u64, NodeView)>,
    over: Option<RunAbortReason>,
    crash_points: BTreeMap<&'static str, u64>,
    /// The right options of the nodes that run with other ones.
    usual_options: BTreeMap<u32, Config>,
    operator_calls: Option<tokio::sync::mpsc::UnboundedSender<operator_actions::OperatorCall>>,
}

impl Cluster {
    /// Creates a cluster. Its processes start with the first step.
    #[must_use]
    pub fn new(seed: u64, spec: ClusterSpec, trace: Trace, record: SharedRunRecord) -> Self {
        task_ids::align();
        let mut sim = turmoil::Builder::new()
            .rng_seed(Rng::derive(seed, "network", 0).next_u64())
            .epoch(UNIX_EPOCH + Duration::from_millis(EPOCH_MS))
            .simulation_duration(Duration::from_secs(1_000_000))
            .tick_duration(Duration::from_millis(spec.step_ms))
            .min_message_latency(Duration::from_millis(spec.link_ms_min))
            .max_message_latency(Duration::from_millis(spec.link_ms_max))
            .tcp_capacity(65_536)
            .enable_random_order()
            .build();
        sim.set_message_latency_curve(spec.link_curve);
        let order = Arc::default();
        let bucket = SimulatedBucket::new(seed);
        let connections = Connections::default();
        let bootstrap_nodes = spec.nodes as usize;
        let hosts: Vec<Host> = (0..spec.nodes + spec.spares)
            .map(|number| {
                let (connections, order) = (connections.clone(), Arc::clone(&order));
                Host::new(seed, number, &spec, trace.clone(), &bucket, connections, order)
            })
            .collect();
        for host in &hosts {
            let host = host.clone();
            sim.host(host_name(host.number), move || host.clone().run());
        }
        for spare in hosts.iter().skip(bootstrap_nodes) {
            // Spare hosts are stopped before their first step.
            sim.crash(host_name(spare.number));
        }
        let count = hosts.len();
        let bootstraps: Vec<bool> = (0..count).map(|number| number < bootstrap_nodes).collect();
        {
            let mut record = record.lock();
            if !spec.has_own_checkers {
                record.start_raft_checkers(spec.topology());
            }
            record.slowest = spec.slowest;
            record.timeline.names = spec.node_names();
            record.in_use =
                (0..spec.nodes).filter(|node| spec.topology().serves_clients(*node)).collect();
        }
        Self {
            sim,
            hosts,
            bucket,
            connections,
            up: bootstraps.clone(),
            observers: (0..).take(count).map(NodeObserver::new).collect(),
            identities: BTreeMap::new(),
            trace,
            record,
            rng: Rng::derive(seed, "scenario", 0),
            pace_rng: Rng::derive(seed, "pace", 0),
            next_fault: 0,
            in_use: bootstraps,
            lost_ids: BTreeSet::new(),
            distances_ms: BTreeMap::new(),
            usual_disks: vec![DiskFaults::default(); count],
            active_faults: BTreeMap::new(),
            seen_damage: SeenDamage::default(),
            seen_repairs: SeenRepairs::default(),
            health_checkers: BTreeMap::new(),
            views: BTreeMap::new(),
            over: None,
            crash_points: BTreeMap::new(),
            usual_options: BTreeMap::new(),
            operator_calls: None,
            spec,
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
    pub const fn spec(&self) -> &ClusterSpec {
        &self.spec
    }

    /// The object store of the archive, if the cluster has one.
    #[must_use]
    pub const fn bucket(&self) -> &SimulatedBucket {
        &self.bucket
    }

    /// The number of writes to all connections so far.
    #[must_use]
    pub fn messages(&self) -> u64 {
        self.trace.messages()
    }

    /// The random numbers of the scenario.
    pub const fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    /// The simulated time in microseconds.
    #[must_use]
    pub fn now_us(&self) -> u64 {
        u64::try_from(self.sim.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// The message of a panic that ended the run.
    #[must_use]
    pub fn panic_message(&self) -> Option<&str> {
        match &self.over {
            Some(RunAbortReason::Panicked(text)) => Some(text),
            Some(RunAbortReason::BugDetected) | None => None,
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
        let used: Vec<u32> = self.all_hosts().filter(|node| self.in_use[at(*node)]).collect();
        used.into_iter()
    }

    /// All hosts, including spare ones.
    fn all_hosts(&self) -> impl Iterator<Item = u32> + use<> {
        0..self.spec.nodes + self.spec.spares
    }

    /// Whether the node's process is running.
    #[must_use]
    pub fn is_up(&self, node: u32) -> bool {
        self.up[at(node)]
    }

    /// The Raft state of the node, while its process is running.
    #[must_use]
    pub fn state(&self, node: u32) -> Option<ObservedRaftState> {
        self.observers[at(node)].state()
    }

    /// The consensus of the node, while its process is running.
    pub(crate) fn consensus(&self, node: u32) -> Option<LocalNode> {
        self.hosts[at(node)].consensus()
    }

    /// The repair of a node that runs.
    pub(crate) fn repair_of(&self, node: u32) -> Option<mainstay_repair::Repairs> {
        self.hosts[at(node)].repairs()
    }

    /// The leader with the highest term, if there is one.
    #[must_use]
    pub fn leader(&self) -> Option<u32> {
        self.leader_in(self.primary())
    }

    /// The cluster that takes writes: the only one, or the site that opened last.
    #[must_use]
    pub fn primary(&self) -> u32 {
        self.record.lock().roles.primary()
    }

    /// The nodes of one cluster that the operator runs.
    pub fn nodes_in(&self, cluster: u32) -> impl Iterator<Item = u32> + use<> {
        let topology = self.spec.topology();
        self.nodes().filter(move |node| topology.cluster_of(*node) == cluster)
    }

    /// The leader with the highest term in one cluster, if there is one.
    #[must_use]
    pub fn leader_in(&self, cluster: u32) -> Option<u32> {
        self.nodes_in(cluster)
            .filter_map(|node| Some((node, self.state(node)?)))
            .filter(|(_node, state)| state.role == Role::Leader)
            .max_by_key(|(_node, state)| state.term)
            .map(|(node, _state)| node)
    }

    /// The last change of leader with its reason as recorded by the node, while its process is
    /// running.
    #[must_use]
    pub fn newest_election(&self, node: u32) -> Option<Election> {
        self.hosts[at(node)].consensus()?.cluster.elections(1).pop()
    }

    /// Advances the simulation by one step, and returns whether each of the nodes says in it that it knows
    /// a leader with a quorum.
    pub fn all_report_a_leader(&mut self, nodes: &[u32]) -> bool {
        let requests: Vec<_> =
            nodes.iter().map(|node| self.hosts[at(*node)].request_status()).collect();
        self.run_ms(1);
        requests.into_iter().all(|mut request| {
            matches!(request.try_recv(), Ok(Some(status)) if status.leader.is_some() && status.has_quorum)
        })
    }

    /// The number of voters according to the leader; `None` without a leader.
    #[must_use]
    pub fn voters(&self) -> Option<usize> {
        Some(self.hosts[at(self.leader()?)].consensus()?.voter_count())
    }

    /// Sets the supported protocol and format versions of the node, from its next start on.
    pub fn set_versions(&self, node: u32, versions: Versions) {
        self.hosts[at(node)].set_versions(versions);
    }

    /// The replicated format that is in force on the node; `None` until it has applied a command.
    #[must_use]
    pub fn format(&self, node: u32) -> Option<u64> {
        let consensus = self.hosts[at(node)].consensus()?;
        consensus.replica.read(|store| (store.sequence() > 0).then(|| store.settings().format))
    }

    /// Why the node's process ended by itself; `None` if it did not.
    #[must_use]
    pub fn ended(&self, node: u32) -> Option<String> {
        self.hosts[at(node)].ended()
    }

    /// Whether the node's storage has failed. It stays so until the process is restarted.
    #[must_use]
    pub fn storage_failed(&self, node: u32) -> bool {
        let consensus = self.hosts[at(node)].consensus();
        consensus.is_some_and(|consensus| consensus.log.storage_failure().borrow().is_some())
    }

    /// The sizes of the node's log and of its store in bytes; `None` while its process is not
    /// running.
    #[must_use]
    pub fn log_and_state_bytes(&self, node: u32) -> Option<(u64, u64)> {
        let consensus = self.hosts[at(node)].consensus()?;
        let log = consensus.log.storage()?.log_bytes();
        Some((log, consensus.replica.read(|store| store.space().bytes)))
    }

    /// The counters of the node's disk.
    #[must_use]
    pub fn disk_counters(&self, node: u32) -> DiskCounters {
        self.hosts[at(node)].disk.counters()
    }

    /// The crash point at which a task of the node has blocked. Each is reported once.
    #[must_use]
    pub fn reached_crash_point(&mut self, node: u32) -> Option<CrashPoint> {
        let site = self.hosts[at(node)].hook.reached_crash_point()?;
        *self.crash_points.entry(site.name()).or_default() += 1;
        Some(site)
    }

    /// How often a task of the node was delayed at a point where order matters.
    #[must_use]
    pub fn delays(&self, node: u32) -> u64 {
        self.hosts[at(node)].hook.delays()
    }

    /// How often each crash point was reached.
    #[must_use]
    pub const fn crash_points(&self) -> &BTreeMap<&'static str, u64> {
        &self.crash_points
    }

    /// Advances the simulation by `ms` milliseconds.
    pub fn run_ms(&mut self, ms: u64) {
        for _step in 0..ms.div_ceil(self.spec.step_ms) {
            if !self.step() {
                return;
            }
        }
    }

    /// Advances the simulation until `done` returns true, for at most `ms_max` milliseconds.
    /// Returns whether it did.
    pub fn run_until(&mut self, ms_max: u64, mut done: impl FnMut(&mut Self) -> bool) -> bool {
        for _step in 0..ms_max.div_ceil(self.spec.step_ms) {
            if done(self) {
                return true;
            }
            if !self.step() {
                return false;
            }
        }
        done(self)
    }

    /// Advances the simulation by one step. Returns false if the run has ended.
    fn step(&mut self) -> bool {
        if self.is_over() {
            return false;
        }
        self.trace.set_now_us(self.now_us());
        self.hosts.iter().for_each(Host::step_begins);
        let sim = &mut self.sim;
        let stepped = catch_unwind(AssertUnwindSafe(|| sim.step()));
        let panic_text = match stepped {
            Ok(Ok(_all_clients_done)) => None,
            Ok(Err(error)) => Some(error.to_string()),
            Err(panic) => {
                let text = panic.downcast_ref::<String>().cloned();
                Some(text.unwrap_or_else(|| "a node panicked".to_owned()))
            }
        };
        let panic_text = self.hosts.iter().find_map(Host::panicked).or(panic_text);
        // The panic hook also records the location.
        self.over =
            panic_text.map(|text| RunAbortReason::Panicked(crate::panics::take().unwrap_or(text)));
        self.observe();
        self.check_damage_reports();
        self.check_grants();
        if !self.is_over() && self.spec.planted.is_some_and(|bug| self.is_detected(bug)) {
            self.over = Some(RunAbortReason::BugDetected);
        }
        crate::watchdog::step_ended();
        !self.is_over()
    }

    /// Whether a rule that the planted bug breaks was violated.
    fn is_detected(&self, bug: &str) -> bool {
        self.record.lock().violations.iter().any(|violation| {
            planted_bugs::find(bug).is_some_and(|plant| plant.rules.contains(&violation.rule))
        })
    }

    /// Processes the events of all nodes before their states, because the state of one node may
    /// depend on events of another in the same step.
    fn observe(&mut self) {
        let observed: Vec<_> =
            self.all_hosts().map(|node| (node, self.observe_node(node))).collect();
        let now_us = self.now_us();
        let mut record = self.record.lock();
        let (mut events, mut states) = (Vec::new(), Vec::new());
        for (node, seen) in observed {
            events.extend(seen.events.into_iter().map(|(order, event)| (order, node, event)));
            for kind in seen.kinds {
                record.record_event(now_us, Some(node), kind);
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

    fn observe_node(&mut self, node: u32) -> StepObservation {
        let mut notes = self.hosts[at(node)].hook.take_notes();
        if !self.up[at(node)] {
            return StepObservation::default();
        }
        for note in &notes {
            self.trace.record_event(node, &note.event);
        }
        if !self.spec.has_own_checkers {
            self.check_health(node, &notes);
        }
        self.check_permissions(node, &notes);
        let earlier = self.observe_repairs(node, &mut notes);
        let host = &self.hosts[at(node)];
        let consensus = host.consensus();
        let observer = &mut self.observers[at(node)];
        let mut seen =
            observer.observe(host.incarnation(), consensus.as_ref(), notes, &self.identities);
        seen.events.splice(..0, earlier.events);
        seen.kinds.splice(..0, earlier.kinds);
        seen.kinds.extend(host.take_end().map(EventKind::Ended));
        let identity = self.observers[at(node)].identity();
        if identity != 0 && !self.identities.contains_key(&identity) {
            self.identities.insert(identity, node);
            self.record.lock().members.insert(identity, node);
        }
        seen
    }

    fn record_event(&self, node: Option<u32>, kind: EventKind) {
        self.record.lock().record_event(self.now_us(), node, kind);
    }

    /// Adds a comment of the scenario to the timeline.
    pub fn note(&self, text: impl Into<String>) {
        self.record_event(None, EventKind::Note(text.into()));
    }

    /// The complete store of a running node.
    #[must_use]
    pub fn replica(&self, node: u32) -> Option<FinalReplicaContent> {
        let consensus = self.hosts[at(node)].consensus()?;
        consensus.replica.read(|store| {
            let pairs = store.stored_range(&RangeQuery::new(KeyRange::all())).ok()?.pairs;
            let pairs = self.complete_from_disk(node, pairs);
            let found =
                |pair: KeyValue| ValueRead { value: pair.value, mod_revision: pair.mod_revision };
            Some(FinalReplicaContent {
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
