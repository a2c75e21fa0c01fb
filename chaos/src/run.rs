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
use mainstay_world::Rng;
use serde::{Deserialize, Serialize};

use crate::{
    checkers::{
        self, CheckerTolerances, Coverage, Rule, Violation, durability::WriteLoss,
        recovery_time::FaultRecovery,
    },
    cluster::{Cluster, ClusterSpec},
    driver::{ScenarioDriver, WaitTimeout},
    history::History,
    record::SharedRunRecord,
    scenarios::Scenario,
    simulated::trace::Trace,
    sites::{clients, pair_driver::TwoSiteDriver},
    timeline::{EventKind, Timeline},
    watchdog,
    workload::{self, ClientControl},
};

/// In every scenario, the seeds that are multiples of this run with cold values.
const COLD_SEEDS: u64 = 4;

/// The time limit for ten acknowledged writes after the last fault, in milliseconds.
const LIVENESS_MS: u64 = 20_000;

/// The time limit for the clients to finish their calls, in milliseconds.
const DRAIN_MS: u64 = 20_000;

/// The name of the coverage count for the simulated time of a run in milliseconds.
pub const SIMULATED_MS: &str = "simulated-ms";

/// The parameters of a run.
#[derive(Debug, Clone, Copy)]
pub struct RunPlan {
    /// The scenario.
    pub scenario: &'static Scenario,
    /// The seed.
    pub seed: u64,
    /// The planted bug, if any.
    pub planted: Option<&'static str>,
    /// Whether to record a line for each event.
    pub log: bool,
}

impl RunPlan {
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
    pub recoveries: Vec<FaultRecovery>,
    /// The number of lost acknowledged writes.
    pub loss: WriteLoss,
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
    /// The longest time from a fault that overlaps no other to the next acknowledged write.
    pub longest_recovery_ms: Option<u64>,
}

impl RunReport {
    /// Converts the result for the JSON document.
    #[must_use]
    pub fn to_json(&self) -> RunJson {
        let is_single = self.recoveries.iter().filter(|recovery| recovery.is_single);
        RunJson {
            scenario: self.scenario.to_owned(),
            seed: self.seed,
            trace_hash: format!("{:032x}", self.trace_hash),
            violations: self.violations.iter().map(ToString::to_string).collect(),
            coverage: self.coverage.iter().map(|(name, count)| (name.to_owned(), count)).collect(),
            longest_recovery_ms: is_single
                .filter_map(FaultRecovery::took_us)
                .max()
                .map(|us| us / 1_000),
        }
    }
}

/// Held during a run, so that runs of one process are sequential: tokio's task ids are unique
/// within the process, and a concurrent run would change the order in which a crash drops tasks
/// (see `cluster::task_ids`).
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// Executes a run. Concurrent calls wait for each other.
#[must_use]
pub fn run(plan: RunPlan) -> RunReport {
    // The mutex protects no data, so a panic of an earlier run does not matter.
    let _turn = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let RunPlan { scenario, seed, planted, log } = plan;
    let trace = if log { Trace::with_log() } else { Trace::default() };
    let record = SharedRunRecord::default();
    watchdog::run_begins(scenario.name, seed, &record);
    let control = ClientControl::default();
    let mut rng = Rng::derive(seed, "shape", 0);
    let mut spec = (scenario.spec)(&mut rng);
    spec.planted = planted;
    // A planted bug is to be found with the seeds that its test names.
    spec.has_cold_values |=
        planted.is_none() && !spec.fills_memory && seed.is_multiple_of(COLD_SEEDS);
    let workload = (scenario.workload)(&mut rng);
    let bounds = bounds(&spec);
    let host_count = spec.nodes + spec.spares;
    let mut cluster = Cluster::new(seed, spec, trace.clone(), record.clone());
    let sites = cluster.spec().sites;
    {
        let (control, record, trace) = (control.clone(), record.clone(), trace.clone());
        match sites {
            Some(sites) => cluster.add_clients(clients::run(seed, sites, control, record, trace)),
            None => cluster
                .add_clients(workload::run(seed, workload, host_count, control, record, trace)),
        }
    }
    let mut driver = ScenarioDriver::new(cluster, record.clone(), control);
    let outcome = (scenario.script)(&mut driver).and_then(|()| recover(&mut driver));
    if let Some(panic) = driver.panic_message() {
        violate(&record, driver.now_us(), Rule::NodePanicked, panic.to_owned());
    } else if !driver.is_over()
        && let Err(timeout) = &outcome
    {
        violate(&record, driver.now_us(), Rule::Liveness, timeout.to_string());
    }
    // The final state is checked only if the run was completed.
    let ended = !driver.is_over() && outcome.is_ok();
    let replicas: Vec<_> = driver
        .nodes()
        .filter(|node| ended && driver.is_intact_member(*node))
        .filter_map(|node| driver.replica(node))
        .collect();
    let counters = world_counters(&driver);
    let simulated_ms = driver.now_us() / 1000;
    drop(driver);
    watchdog::run_ended();
    let record = std::mem::take(&mut *record.lock());
    let mut results = match sites {
        Some(_) => record.sites.results(&record.timeline),
        None => checkers::check_run(&record.history, &record.timeline, &replicas, &bounds),
    };
    let mut violations = record.violations;
    violations.append(&mut results.violations);
    violations.sort();
    results.coverage.add(SIMULATED_MS, simulated_ms);
    for (name, count) in counters {
        results.coverage.add(name, count);
    }
    RunReport {
        scenario: scenario.name,
        seed,
        planted,
        trace_hash: trace.hash(),
        violations,
        coverage: results.coverage,
        recoveries: results.recoveries,
        loss: results.loss,
        timeline: record.timeline,
        history: record.history,
        simulated_ms,
        log: trace.log(),
    }
}

/// The tolerances of the checkers for a cluster with these parameters.
fn bounds(spec: &ClusterSpec) -> CheckerTolerances {
    let (recovery_ms, stalled_leader_ms, healthy_node_ms) = match spec.profile {
        Profile::Lan => (6_000, 1_500, 2_000),
        Profile::Wan => (15_000, 15_000, 15_000),
    };
    CheckerTolerances {
        clock_error_per_mille: spec.clock_error_per_mille,
        recovery_ms,
        stalled_leader_ms,
        healthy_node_ms,
        liveness_ms: LIVENESS_MS,
        ..CheckerTolerances::default()
    }
}

/// The second phase of a run: ends all faults and waits for the cluster to recover.
fn recover(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    if driver.control().is_stopped() {
        // The scenario has ended its clients, to measure an idle cluster.
        return Ok(());
    }
    if driver.spec().sites.is_some() {
        return TwoSiteDriver::of(driver).finish();
    }
    driver.heal();
    let wanted = driver.acknowledged() + 10;
    driver.wait("ten acknowledged writes after the last fault", LIVENESS_MS, |driver| {
        driver.acknowledged() >= wanted
    })?;
    driver.control().stop();
    driver.wait("end of all calls", DRAIN_MS, |driver| driver.control().busy() == 0)?;
    driver.wait_for_agreement()?;
    driver.control().check();
    driver.wait("end of the last reads", DRAIN_MS, |driver| driver.control().is_checked())?;
    driver.wait_for_agreement()
}

fn violate(record: &SharedRunRecord, at_us: u64, rule: Rule, what: String) {
    let mut record = record.lock();
    let violation = Violation { at_us, rule, node: None, what };
    record.timeline.record(at_us, None, EventKind::Violation { what: violation.to_string() });
    record.violations.push(violation);
}

/// The counters of the disks, and the crash points that were reached.
fn world_counters(driver: &ScenarioDriver) -> BTreeMap<&'static str, u64> {
    let mut counters = BTreeMap::new();
    let mut add = |name, count| *counters.entry(name).or_insert(0) += count;
    for node in driver.nodes() {
        let disk = driver.disk_counters(node);
        add("syncs", disk.syncs);
        add("failed-syncs", disk.failed_syncs);
        add("dropped-writes", disk.dropped_writes);
        add("torn-writes", disk.torn_writes);
        add("lost-names", disk.lost_names);
        add("refused-for-space", disk.refused_for_space);
        add("failed-disk-calls", disk.failed_calls);
        add("passing-disk-errors", disk.transient_errors);
    }
    add("reads-at-the-end", u64::from(driver.control().checked()));
    add("delays", driver.nodes().map(|node| driver.delays(node)).sum());
    for (site, count) in driver.crash_points() {
        add(site, *count);
    }
    counters
}
