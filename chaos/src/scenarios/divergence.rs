//! Stores go wrong: they stop serving, spread nothing, and without a majority that agrees writes
//! stop. Repair is off, so that this state lasts until the scenario restarts the node.

use mainstay_peer::message::ElectionCause;
use mainstay_repair::RepairMode;
use mainstay_tools::scenario::Fault;

use super::{Scenario, busy, default_workload, frequent_snapshots, three_nodes};
use crate::{
    checkers::Rule,
    cluster::{ClusterSpec, FaultId},
    driver::{ScenarioDriver, WaitTimeout},
    history::{Operation, Outcome},
    workload::AdminOp,
};

pub(super) const FOLLOWER: Scenario = Scenario {
    name: "diverged-follower",
    summary: "a follower applies an entry wrongly, and later a bit flips in the memory of any node",
    spec: three_nodes,
    workload: default_workload,
    script: follower,
};

pub(super) const LEADER: Scenario = Scenario {
    name: "diverged-leader",
    summary: "the leader applies an entry wrongly; it hands over, and its vote still counts",
    spec: three_nodes,
    workload: default_workload,
    script: leader,
};

pub(super) const NO_MAJORITY: Scenario = Scenario {
    name: "no-majority",
    summary: "all three stores differ; writes stop until two agree again",
    spec: three_nodes,
    workload: default_workload,
    script: no_majority,
};

pub(super) const DISPUTED_LEADER: Scenario = Scenario {
    name: "disputed-leader",
    summary: "the leader goes wrong while the third node is away, and that one needs a snapshot",
    spec: frequent_snapshots,
    workload: |_rng| busy(400),
    script: disputed_leader,
};

pub(super) const UNCONFIRMED_SNAPSHOT: Scenario = Scenario {
    name: "unconfirmed-snapshot",
    summary: "a node is cut off just as a snapshot becomes due; it waits until a voter confirms it",
    spec: |_rng| ClusterSpec { log_bytes_min: SNAPSHOT_DUE_BYTES, ..ClusterSpec::default() },
    workload: default_workload,
    script: unconfirmed_snapshot,
};

pub(super) const COPIED_WRONG_STATE: Scenario = Scenario {
    name: "copied-wrong-state",
    summary: "a wrong leader sends its snapshot to a lagging node while the only right one is down",
    spec: |rng| ClusterSpec { has_own_checkers: true, ..frequent_snapshots(rng) },
    workload: |_rng| busy(400),
    script: copied_wrong_state,
};

/// The size of the log from which the first snapshot is due, in bytes.
const SNAPSHOT_DUE_BYTES: u64 = 64 * 1024;

/// The time limit for a diverged store to stop serving.
const DIVERGED_WITHIN_MS: u64 = 2_000;

/// The time limit for the scrub, which passes every three seconds, and for writes to stop.
const SCRUBBED_WITHIN_MS: u64 = 4_000;
const DISPUTED_WITHIN_MS: u64 = 3_500;

/// Starts the cluster; returns its leader.
fn begin(driver: &mut ScenarioDriver) -> Result<u32, WaitTimeout> {
    driver.set_repair_mode(RepairMode::Off);
    driver.begin()?;
    let ms = driver.rng().between(3_100..=3_600);
    driver.run_ms(ms);
    driver.wait_for_leader()
}

fn follower(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let leader = begin(driver)?;
    let (leadership, node) = (driver.leadership()?, driver.other_node(leader));
    let fault = driver.apply_wrongly(node);
    require_contained(driver, node, DIVERGED_WITHIN_MS)?;
    driver.require_same_leader(leadership, "a follower diverged");
    reload(driver, node, fault)?;
    let node = driver.random_node();
    let fault = driver.flip_bit_in_memory(node);
    require_contained(driver, node, SCRUBBED_WITHIN_MS)?;
    reload(driver, node, fault)
}

fn leader(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let node = begin(driver)?;
    let fault = driver.apply_wrongly(node);
    require_contained(driver, node, DIVERGED_WITHIN_MS)?;
    let next = driver.wait_for_leader()?;
    let cause = driver.newest_election(next).map(|election| election.cause);
    driver.require(next != node && cause == Some(ElectionCause::Damaged), Rule::TitleKept, || {
        format!("node {node} diverged; now node {next} leads, for the cause {cause:?}")
    });
    // The last sound node needs its vote and its acknowledgements.
    driver.kill_process(next);
    driver.run_ms(100);
    driver.wait_for_writes(5)?;
    driver.restart(next);
    reload(driver, node, fault)
}

fn no_majority(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    begin(driver)?;
    let one = driver.random_node();
    let other = driver.other_node(one);
    // Both must go wrong at the same entry, or a majority would agree on the one between.
    driver.wait("moment at which all have applied the same", 5_000, |driver| {
        let applied = |node| driver.state(node).and_then(|state| state.applied);
        driver.nodes().all(|node| applied(node) == applied(one))
    })?;
    let faults = (driver.apply_wrongly(one), driver.apply_wrongly(other));
    let nodes: Vec<u32> = driver.nodes().collect();
    driver.wait("dispute on all nodes", DISPUTED_WITHIN_MS, |driver| {
        nodes.iter().all(|node| driver.is_disputed(*node))
    })?;
    require_writes_stopped(driver, &nodes);
    reload(driver, one, faults.0)?;
    require_contained(driver, other, DIVERGED_WITHIN_MS)?;
    reload(driver, other, faults.1)
}

fn disputed_leader(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let node = begin(driver)?;
    let away = driver.other_node(node);
    let cut = driver.inject(Fault::Partition, &[away]);
    let voters: Vec<u32> = driver.nodes().filter(|voter| *voter != away).collect();
    // A voter that still had those entries would take over, and let the third node break the tie.
    driver.wait("purge of what the third node needs", 10_000, |driver| {
        let needed = driver.state(away).and_then(|it| it.last);
        voters.iter().all(|voter| driver.state(*voter).and_then(|it| it.purged) > needed)
    })?;
    let fault = driver.apply_wrongly(node);
    // The store shrinks, so a snapshot of the wrong state is due before the writes stop.
    driver.send(AdminOp::Compact { through: node });
    driver.wait("dispute of the two", DISPUTED_WITHIN_MS, |driver| {
        voters.iter().all(|voter| driver.is_disputed(*voter))
    })?;
    driver.end(cut);
    require_writes_stopped(driver, &voters);
    // Long enough for the rule `failure-is-reported`: without the log, the third node serves no reads.
    driver.run_ms(8_000);
    reload(driver, node, fault)
}

/// The dispute lasts until an operator recovers the cluster from the right node, so the run ends with it.
fn copied_wrong_state(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let wrong = begin(driver)?;
    let copy = driver.other_node(wrong);
    let right = driver.nodes().find(|node| ![wrong, copy].contains(node)).expect("there are three");
    let cut = driver.inject(Fault::Partition, &[copy]);
    driver.wait("purge of what the third node needs", 10_000, |driver| {
        driver.state(wrong).and_then(|it| it.purged) > driver.state(copy).and_then(|it| it.last)
    })?;
    let _ends_with_the_run = driver.apply_wrongly(wrong);
    driver.wait("entry that goes wrong", 5_000, |driver| !driver.has_pending_store_fault())?;
    driver.kill_process(right);
    driver.control().stop();
    driver.run_ms(500);
    let snapshot = driver.send(AdminOp::TakeSnapshot { node: wrong });
    driver.wait_for_admin_op(snapshot)?;
    driver.end(cut);
    driver.run_ms(8_000);
    if driver.rng().percent(50) {
        driver.kill_and_restart(copy);
    }
    driver.restart(right);
    driver.run_ms(8_000);
    let damage = driver.damage(right);
    driver.require(damage.is_empty() && driver.is_disputed(right), Rule::DamageContained, || {
        format!(
            "node {right} has the only right store, and does not dispute; it reports {damage:?}"
        )
    });
    for node in driver.nodes().filter(|node| driver.is_disputed(*node)).collect::<Vec<_>>() {
        let read = driver.call(node, |client| async move { client.get("any").await.is_ok() });
        driver.wait("end of a read", 30_000, |_driver| read.is_ready())?;
        driver.require(read.take() == Some(false), Rule::DamageContained, || {
            format!("node {node} is in a dispute, and has served a linearizable read")
        });
    }
    Ok(())
}

/// The node checks once a second whether a snapshot is due. Depending on the seed, it begins the
/// snapshot before or after it notices that no voter responds.
fn unconfirmed_snapshot(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    let node = driver.random_node();
    driver.wait("log for which a snapshot is due", 120_000, |driver| {
        driver.log_and_state_bytes(node).is_some_and(|(log, _state)| log > SNAPSHOT_DUE_BYTES)
    })?;
    let applied = |driver: &ScenarioDriver| driver.state(node).and_then(|state| state.applied);
    let before = applied(driver);
    driver.wait("entry that no voter has confirmed", 5_000, |driver| applied(driver) > before)?;
    let snapshot = |driver: &ScenarioDriver| driver.state(node).and_then(|state| state.snapshot);
    let cut = driver.inject(Fault::Partition, &[node]);
    driver.run_ms(5_000);
    driver.require(snapshot(driver) <= before, Rule::DamageContained, || {
        format!("node {node} has saved a snapshot that could wait, and that no voter has confirmed")
    });
    driver.end(cut);
    driver.wait("postponed snapshot", 5_000, |driver| snapshot(driver).is_some())
}

/// Requires that the node finds its damage in time and serves nothing after that, and that clients
/// of the others always get an outcome.
fn require_contained(driver: &mut ScenarioDriver, node: u32, ms: u64) -> Result<(), WaitTimeout> {
    let struck_us = driver.now_us();
    let is_found = driver.run_until(ms, |cluster| !cluster.damage(node).is_empty());
    driver.require(is_found, Rule::DamageContained, || {
        format!("node {node} has not found its damage within {ms} ms")
    });
    let found_us = driver.now_us();
    driver.run_ms(1_000);
    driver.wait_for_writes(5)?;
    let wrong = {
        let record = driver.record().lock();
        let is_wrong = |call: &&Operation| match call.outcome {
            Outcome::Ok { .. } => call.node == node && call.invoked_us > found_us,
            Outcome::Unknown => {
                record.history.pinned_clients.contains(&call.client)
                    && call.node != node
                    && call.invoked_us > struck_us
                    && call.returned_us.is_some()
            }
            Outcome::Refused { .. } => false,
        };
        record.history.operations.iter().find(is_wrong).map(ToString::to_string)
    };
    driver.require(wrong.is_none(), Rule::DamageContained, || {
        format!("node {node} is damaged, and then: {}", wrong.unwrap_or_default())
    });
    Ok(())
}

/// Requires that a dispute of `nodes` acknowledges no write and calls none of them diverged.
fn require_writes_stopped(driver: &mut ScenarioDriver, nodes: &[u32]) {
    driver.run_ms(100);
    let before = driver.acknowledged();
    driver.run_ms(1_500);
    let writes = driver.acknowledged() - before;
    let damage: Vec<_> = nodes.iter().flat_map(|node| driver.damage(*node)).collect();
    driver.require(writes == 0 && damage.is_empty(), Rule::DamageContained, || {
        format!("no majority agrees, and there are {writes} writes and the reports {damage:?}")
    });
}

/// Restarts the node, which loads its store from its disk again, and waits for writes.
fn reload(driver: &mut ScenarioDriver, node: u32, fault: FaultId) -> Result<(), WaitTimeout> {
    driver.kill_and_restart(node);
    driver.wait_for_writes(5)?;
    driver.wait("right hash after a restart", 5_000, |driver| {
        !driver.record().lock().is_store_wrong(node)
    })?;
    driver.end(fault);
    Ok(())
}
