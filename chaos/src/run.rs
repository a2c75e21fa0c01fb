//! Executes a run: a scenario with a seed, from the creation of the cluster to the final checks.
//!
//! A run has two phases. In the first one the scenario injects faults, and no rule may be violated.
//! In the second one all faults have ended, and within a time limit the nodes must agree, serve
//! requests and have every acknowledged write.

mod choices;
mod measurements;

use std::{collections::BTreeMap, ops::RangeInclusive};

use mainstay_kv::Store;
use mainstay_node::Profile;
use mainstay_tools::scenario::{Measure, Measurements};
use mainstay_world::Rng;
use parking_lot::Mutex;

use crate::{
    checkers::{
        self, CheckerTolerances, Coverage, FinalState, Rule, Violation, durability::WriteLoss,
        recovery_time::FaultRecovery, verdicts,
    },
    cluster::{Cluster, ClusterSpec, SlowestTimes},
    driver::{ScenarioDriver, WaitTimeout},
    history::{History, Operation},
    output,
    record::{DrawnSpeeds, PlayedStep, SharedRunRecord},
    scenarios::{AnyScenario, STEPS_EPISODE},
    simulated::trace::Trace,
    timeline::{EventKind, FaultKind, Timeline},
    watchdog,
    workload::{self, ClientControl, Workload},
};

pub use self::choices::{Choices, Strike};

/// In every scenario, the seeds that are multiples of this run with cold values.
const COLD_SEEDS: u64 = 4;

/// Likewise with compression.
const COMPRESSED_SEEDS: u64 = 3;

/// The share of seeds with slow links or disks, in the scenarios that draw them.
const SLOW_SEEDS_PERCENT: u64 = 35;

/// The time limit for ten acknowledged writes after the last fault, in milliseconds.
const LIVENESS_MS: u64 = 20_000;

/// The time limit for the clients to finish their calls, in milliseconds.
const DRAIN_MS: u64 = 20_000;

/// The most violations that are added to the timeline after the run.
const LATE_VIOLATIONS_MAX: usize = 20;

/// The name of the coverage count for the simulated time of a run in milliseconds.
pub const SIMULATED_MS: &str = "simulated-ms";

/// The parameters of a run.
#[derive(Debug, Clone)]
pub struct RunPlan {
    /// The scenario.
    pub scenario: AnyScenario,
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
        let planted = self.planted.map(|bug| format!(" --plant {bug}")).unwrap_or_default();
        format!(
            "{} replay {} --seed {}{planted}",
            output::program_name(),
            self.scenario.arguments(),
            self.seed
        )
    }

    /// The cluster and the clients of the run.
    pub(crate) fn draw(&self) -> (ClusterSpec, Workload) {
        let (mut spec, workload) = self.scenario.draw(self.seed);
        spec.planted = self.planted;
        // A planted bug is to be found with the seeds that its test names.
        spec.has_cold_values |=
            self.planted.is_none() && !spec.fills_memory && self.seed.is_multiple_of(COLD_SEEDS);
        spec.has_compression |=
            self.planted.is_none() && self.seed.is_multiple_of(COMPRESSED_SEEDS);
        let mut speeds = Rng::derive(self.seed, "speeds", 0);
        if spec.may_draw_speeds && self.planted.is_none() && speeds.percent(SLOW_SEEDS_PERCENT) {
            spec.slow_down(SlowestTimes::draw(&mut speeds));
        }
        (spec, workload)
    }
}

/// The result of a run.
#[derive(Debug, Clone)]
pub struct RunReport {
    /// What was run.
    pub plan: RunPlan,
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
    /// What the clients have measured.
    pub measurements: Measurements,
    /// When the first write was acknowledged, or the steps of a file began.
    pub(crate) steps_began_us: u64,
    /// How long after the cluster was ready the steps began, in milliseconds.
    pub(crate) start_delay_ms: u64,
    pub(crate) played: Vec<PlayedStep>,
    /// When each measured value arose, where that is known.
    pub(crate) periods_us: BTreeMap<Measure, RangeInclusive<u64>>,
    /// With two sites: when a site became the primary, and which one.
    pub(crate) primaries: Vec<(u64, u32)>,
    pub(crate) speeds: Vec<DrawnSpeeds>,
    pub(crate) has_task_delays: bool,
}

/// Held during a run, so that runs of one process are sequential: tokio's task ids are unique
/// within the process, and a concurrent run would change the order in which a crash drops tasks
/// (see `cluster::task_ids`).
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// Executes a run. Concurrent calls wait for each other.
#[must_use]
pub fn run(plan: RunPlan) -> RunReport {
    // The mutex protects no data, so a panic of an earlier run does not matter.
    let _turn = ONE_AT_A_TIME.lock();
    let seed = plan.seed;
    let trace = if plan.log { Trace::with_log() } else { Trace::default() };
    let record = SharedRunRecord::default();
    watchdog::run_begins(plan.replay_command(), &record);
    let control = ClientControl::default();
    let (spec, workload) = plan.draw();
    let (bounds, has_own_checkers) = (bounds(&spec), spec.has_own_checkers);
    let last = (0..spec.nodes + spec.spares).rfind(|node| spec.topology().serves_clients(*node));
    let host_count = last.map_or(0, |last| last + 1);
    let mut cluster = Cluster::new(seed, spec, trace.clone(), record.clone());
    let clients = (control.clone(), record.clone(), trace.clone());
    cluster.add_clients(workload::run(seed, workload, host_count, clients.0, clients.1, clients.2));
    let mut driver = ScenarioDriver::new(cluster, record.clone(), control);
    let outcome = plan.scenario.play(&mut driver, seed).and_then(|()| recover(&mut driver));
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
        .filter(|node| driver.lost_revisions(*node).is_none())
        .filter_map(|node| driver.replica(node))
        .collect();
    let alarms = driver.nodes().filter_map(|node| driver.lost_revisions(node)).collect();
    let end = FinalState { replicas, alarms };
    let counters = world_counters(&driver);
    let simulated_ms = driver.now_us() / 1000;
    drop(driver);
    watchdog::run_ended();
    let mut record = std::mem::take(&mut *record.lock());
    let mut results = if has_own_checkers {
        checkers::CheckResults::default()
    } else {
        checkers::check_run(&record.history, &record.timeline, &record.roles, &end, &bounds)
    };
    let calls = (&record.history, &record.patient_calls[..]);
    let judged =
        verdicts::check(&record.verdicts, calls, &record.timeline, &bounds, &mut results.coverage);
    results.violations.extend(judged);
    let (loss, expected) = (ended.then_some(results.loss), plan.scenario.bounds());
    let measured = measurements::of(&record, &results.elections, loss, &expected);
    if ended {
        results.violations.extend(measured.check(&expected));
        results.violations.sort();
    }
    for violation in results.violations.iter().take(LATE_VIOLATIONS_MAX) {
        let kind = EventKind::Violation { what: violation.to_string() };
        record.timeline.insert(violation.at_us, kind);
    }
    let mut violations = record.violations;
    violations.append(&mut results.violations);
    violations.sort();
    name_episodes(&mut violations, &record.timeline);
    results.coverage.add(SIMULATED_MS, simulated_ms);
    for (name, count) in counters {
        results.coverage.add(name, count);
    }
    RunReport {
        plan,
        primaries: record.roles.primaries(),
        trace_hash: trace.hash(),
        violations,
        coverage: results.coverage,
        recoveries: results.recoveries,
        loss: results.loss,
        timeline: record.timeline,
        history: record.history,
        simulated_ms,
        log: trace.log(),
        measurements: measured.values,
        steps_began_us: measured.from_us,
        start_delay_ms: record.start_delay_ms,
        played: record.played,
        periods_us: measured.periods_us,
        speeds: record.speeds,
        has_task_delays: record.has_task_delays,
    }
}

/// The tolerances of the checkers for a cluster with these parameters.
fn bounds(spec: &ClusterSpec) -> CheckerTolerances {
    let (recovery_ms, stalled_leader_ms, healthy_node_ms) = match spec.profile {
        Profile::Lan => (6_000, 1_500, 2_000),
        Profile::Wan => (15_000, 15_000, 15_000),
    };
    let (slower_ms, usual) = (spec.slowest.failover_ms(), CheckerTolerances::default());
    CheckerTolerances {
        clock_error_per_mille: spec.clock_error_per_mille,
        lease_end_ms: usual.lease_end_ms + 2 * spec.slowest.write_ms(),
        recovery_ms: recovery_ms + slower_ms,
        stalled_leader_ms: stalled_leader_ms + slower_ms,
        healthy_node_ms: healthy_node_ms + slower_ms,
        slower_ms,
        liveness_ms: LIVENESS_MS + slower_ms,
        ..usual
    }
}

/// The second phase of a run: ends all faults and waits for the cluster to recover.
fn recover(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    if driver.control().is_stopped() {
        // The scenario has ended its clients, to measure an idle cluster.
        return Ok(());
    }
    driver.heal();
    let (wanted, healed_us) = (driver.acknowledged() + 10, driver.now_us());
    // Calls that waited through the fault may be all ten, and the checker counts only later ones.
    let wanted_later = bounds(driver.spec()).liveness_calls;
    driver.wait("ten acknowledged writes after the last fault", LIVENESS_MS, |driver| {
        driver.acknowledged() >= wanted
            && driver.record().lock().acknowledged_since(healed_us) >= wanted_later
    })?;
    if driver.spec().slowest != SlowestTimes::default() {
        // At these speeds the last reads may come too late for the checker, which judges the outcome.
        let _timeout = driver.wait("reads", LIVENESS_MS, |driver| {
            driver.record().lock().reads_since(healed_us) >= wanted_later
        });
    }
    driver.control().stop();
    driver.record().lock().clients_stopped_us = Some(driver.now_us());
    driver.wait("end of all calls", DRAIN_MS, |driver| driver.control().busy() == 0)?;
    // Not the newest revision that a read has seen: if only a lease has expired, the primary waits a
    // minute before it archives that.
    let written =
        driver.record().lock().history.operations.iter().filter_map(Operation::wrote_at).max();
    driver.wait("last write at all sites", DRAIN_MS, |driver| {
        have_standbys_reached(driver, written.unwrap_or(0))
    })?;
    driver.wait_for_agreement()?;
    driver.control().check();
    while !driver.control().is_checked() {
        let before = driver.control().checked();
        driver.wait("end of the next of the last reads", DRAIN_MS, |driver| {
            driver.control().is_checked() || driver.control().checked() > before
        })?;
    }
    driver.wait_for_agreement()
}

/// Whether all running nodes of the standby sites have reached `revision`.
fn have_standbys_reached(driver: &ScenarioDriver, revision: u64) -> bool {
    let topology = driver.spec().topology();
    let at_standby = |node: &u32| {
        topology.serves_clients(*node) && topology.cluster_of(*node) != driver.primary()
    };
    let mut nodes = driver.nodes().filter(at_standby).filter_map(|node| driver.consensus(node));
    nodes.all(|node| node.replica.read(Store::revision) >= revision)
}

/// Adds to each violation the episode in which it was found, if any.
fn name_episodes(violations: &mut [Violation], timeline: &Timeline) {
    let mut episodes = timeline.faults();
    episodes.retain(|window| {
        window.fault.kind == FaultKind::Episode && window.fault.detail != STEPS_EPISODE
    });
    for Violation { at_us, what, .. } in violations {
        if let Some(episode) = episodes.iter().rfind(|window| window.touches(*at_us, *at_us)) {
            *what = format!("{what} (episode {})", episode.fault.detail);
        }
    }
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
