//! Executes a run: a scenario with a seed, from the creation of the cluster to the final checks.
//!
//! A run has two phases. In the first one the scenario injects faults, and no rule may be violated.
//! In the second one all faults have ended, and within a time limit the nodes must agree, serve
//! requests and have every acknowledged write.

pub mod worker_pool;

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use mainstay_node::Profile;
use serde::{Deserialize, Serialize};

use crate::{
    checkers::{
        self, Bounds, Coverage, Rule, Violation, durability::Loss, recovery_time::Recovery,
    },
    cluster::{Cluster, Shape},
    driver::{Story, Stuck},
    history::History,
    record::SharedRecord,
    rng::Dice,
    scenarios::Scenario,
    simulated::trace::Trace,
    sites::{clients, pair_driver::Pair},
    timeline::{EventKind, Timeline},
    watchdog,
    workload::{self, Orders},
};

/// The time limit for ten acknowledged writes after the last fault, in milliseconds.
const LIVENESS_MS: u64 = 20_000;

/// The time limit for the clients to finish their calls, in milliseconds.
const DRAIN_MS: u64 = 20_000;

/// The name of the coverage count for the simulated time of a run in milliseconds.
pub const SIMULATED_MS: &str = "simulated-ms";

/// The parameters of a run.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    /// The scenario.
    pub scenario: &'static Scenario,
    /// The seed.
    pub seed: u64,
    /// The planted bug, if any.
    pub planted: Option<&'static str>,
    /// Whether to record a line for each event.
    pub log: bool,
}

impl Plan {
    /// The command that replays the run.
    #[must_use]
    pub fn replay_command(&self) -> String {
        replay_command(self.scenario.name, self.seed, self.planted)
    }
}

pub(crate) fn replay_command(scenario: &str, seed: u64, planted: Option<&str>) -> String {
    let planted = planted.map(|bug| format!(" --plant {bug}")).unwrap_or_default();
    format!("chaos replay --scenario {scenario} --seed {seed}{planted}")
}

/// The result of a run.
#[derive(Debug, Clone)]
pub struct RunReport {
    /// The scenario.
    pub scenario: &'static str,
    /// The seed.
    pub seed: u64,
    /// The planted bug, if any.
    pub planted: Option<&'static str>,
    /// The hash of all events.
    pub trace_hash: u128,
    /// The violations, ordered by time.
    pub violations: Vec<Violation>,
    /// The number of events of each kind.
    pub coverage: Coverage,
    /// The faults, and the time to recover from each.
    pub recoveries: Vec<Recovery>,
    /// The number of lost acknowledged writes.
    pub loss: Loss,
    /// The events of the run.
    pub timeline: Timeline,
    /// The calls and watches of the clients.
    pub history: History,
    /// The simulated time in milliseconds.
    pub simulated_ms: u64,
    /// The lines of the trace, if requested.
    pub log: String,
}

/// The result of a run as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
    /// The longest time from a fault that struck alone to the next acknowledged write.
    pub longest_recovery_ms: Option<u64>,
}

impl RunReport {
    /// Converts the result for the JSON document.
    #[must_use]
    pub fn to_json(&self) -> RunJson {
        let alone = self.recoveries.iter().filter(|recovery| recovery.alone);
        RunJson {
            scenario: self.scenario.to_owned(),
            seed: self.seed,
            trace_hash: format!("{:032x}", self.trace_hash),
            violations: self.violations.iter().map(ToString::to_string).collect(),
            coverage: self.coverage.iter().map(|(name, count)| (name.to_owned(), count)).collect(),
            longest_recovery_ms: alone.filter_map(Recovery::took_us).max().map(|us| us / 1_000),
        }
    }
}

/// Held during a run, so that runs of one process are sequential: tokio's task ids are unique
/// within the process, and a concurrent run would change the order in which a crash drops tasks
/// (see `cluster::task_ids`).
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// Executes a run. Concurrent calls wait for each other.
#[must_use]
pub fn run(plan: Plan) -> RunReport {
    // The mutex protects no data, so a panic of an earlier run does not matter.
    let _turn = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let Plan { scenario, seed, planted, log } = plan;
    let trace = if log { Trace::with_log() } else { Trace::default() };
    let record = SharedRecord::default();
    watchdog::run_begins(scenario.name, seed, &record);
    let orders = Orders::default();
    let mut dice = Dice::derive(seed, "shape", 0);
    let mut shape = (scenario.shape)(&mut dice);
    shape.planted = planted;
    let workload = (scenario.workload)(&mut dice);
    let bounds = bounds(&shape);
    let places = shape.nodes + shape.spares;
    let mut cluster = Cluster::new(seed, shape, trace.clone(), record.clone());
    let sites = cluster.shape().sites;
    {
        let (orders, record, trace) = (orders.clone(), record.clone(), trace.clone());
        match sites {
            Some(sites) => cluster.add_clients(clients::run(seed, sites, orders, record, trace)),
            None => {
                cluster.add_clients(workload::run(seed, workload, places, orders, record, trace))
            }
        }
    }
    let mut story = Story::new(cluster, record.clone(), orders);
    let outcome = (scenario.story)(&mut story).and_then(|()| recover(&mut story));
    if let Some(panic) = story.broken() {
        violate(&record, story.now_us(), Rule::NodePanicked, panic.to_owned());
    } else if !story.is_over()
        && let Err(stuck) = &outcome
    {
        violate(&record, story.now_us(), Rule::Liveness, stuck.to_string());
    }
    // The final state is checked only if the run was completed.
    let ended = !story.is_over() && outcome.is_ok();
    let replicas: Vec<_> = story
        .nodes()
        .filter(|node| ended && story.takes_part(*node))
        .filter_map(|node| story.replica(node))
        .collect();
    let counters = world_counters(&story);
    let simulated_ms = story.now_us() / 1000;
    drop(story);
    watchdog::run_ended();
    let record = std::mem::take(&mut *record.lock());
    let mut judgement = match sites {
        Some(_) => record.sites.judgement(&record.timeline),
        None => checkers::judge(&record.history, &record.timeline, &replicas, &bounds),
    };
    let mut violations = record.violations;
    violations.append(&mut judgement.violations);
    violations.sort();
    judgement.coverage.add(SIMULATED_MS, simulated_ms);
    for (name, count) in counters {
        judgement.coverage.add(name, count);
    }
    RunReport {
        scenario: scenario.name,
        seed,
        planted,
        trace_hash: trace.hash(),
        violations,
        coverage: judgement.coverage,
        recoveries: judgement.recoveries,
        loss: judgement.loss,
        timeline: record.timeline,
        history: record.history,
        simulated_ms,
        log: trace.log(),
    }
}

/// The tolerances of the checkers for a cluster with these parameters.
fn bounds(shape: &Shape) -> Bounds {
    let (recovery_ms, stalled_leader_ms, healthy_node_ms) = match shape.profile {
        Profile::Lan => (6_000, 1_500, 2_000),
        Profile::Wan => (15_000, 15_000, 15_000),
    };
    Bounds {
        clock_error_per_mille: shape.clock_error_per_mille,
        recovery_ms,
        stalled_leader_ms,
        healthy_node_ms,
        liveness_ms: LIVENESS_MS,
        ..Bounds::default()
    }
}

/// The second phase of a run: ends all faults and waits for the cluster to recover.
fn recover(story: &mut Story) -> Result<(), Stuck> {
    if story.orders().is_stopped() {
        // The scenario has ended its clients, to measure an idle cluster.
        return Ok(());
    }
    if story.shape().sites.is_some() {
        return Pair::of(story).finish();
    }
    story.heal();
    let wanted = story.acknowledged() + 10;
    story.wait("ten acknowledged writes after the last fault", LIVENESS_MS, |story| {
        story.acknowledged() >= wanted
    })?;
    story.orders().stop();
    story.wait("end of all calls", DRAIN_MS, |story| story.orders().busy() == 0)?;
    story.wait_for_agreement()?;
    story.orders().check();
    story.wait("end of the last reads", DRAIN_MS, |story| story.orders().is_checked())?;
    story.wait_for_agreement()
}

fn violate(record: &SharedRecord, at_us: u64, rule: Rule, what: String) {
    let mut record = record.lock();
    let violation = Violation { at_us, rule, node: None, what };
    record.timeline.record(at_us, None, EventKind::Violation { what: violation.to_string() });
    record.violations.push(violation);
}

/// The counters of the disks, and the crash points that were reached.
fn world_counters(story: &Story) -> BTreeMap<&'static str, u64> {
    let mut counters = BTreeMap::new();
    let mut add = |name, count| *counters.entry(name).or_insert(0) += count;
    for node in story.nodes() {
        let disk = story.disk_counters(node);
        add("syncs", disk.syncs);
        add("failed-syncs", disk.failed_syncs);
        add("dropped-writes", disk.dropped_writes);
        add("torn-writes", disk.torn_writes);
        add("lost-names", disk.lost_names);
        add("refused-for-space", disk.refused_for_space);
        add("failed-disk-calls", disk.failed_calls);
        add("passing-disk-errors", disk.passing_errors);
    }
    add("reads-at-the-end", u64::from(story.orders().checked()));
    add("delays", story.nodes().map(|node| story.delays(node)).sum());
    for (site, count) in story.crash_points() {
        add(site, *count);
    }
    counters
}
