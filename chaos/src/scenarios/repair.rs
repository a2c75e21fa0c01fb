//! Nodes repair their damage without an operator: files while they run, the store by a restart, and
//! a whole directory by joining again. The checks that hold in every scenario are in
//! `cluster::repairs`.

use mainstay_client::RepairStep;
use mainstay_repair::{RepairMode, RepairPhase};
use mainstay_tools::scenario::Fault;
use mainstay_world::{CrashPoint, Rng};

use super::{
    Scenario, default_workload, frequent_snapshots, membership::wait_for_vote, three_nodes,
};
use crate::{
    checkers::Rule,
    cluster::{ClusterSpec, FaultId},
    driver::{ScenarioDriver, WaitTimeout},
    simulated::disk::{DiskDamage, FilePlace},
    workload::Workload,
};

pub(super) const FILES: Scenario = Scenario {
    name: "repair-files",
    summary: "log, snapshot, vote and record of a running node are damaged; it never stops for them",
    spec: three_nodes,
    workload: default_workload,
    script: files,
};

pub(super) const CALM_AFTERWARDS: Scenario = Scenario {
    name: "calm-after-repair",
    summary: "a snapshot is damaged and repaired; then every alarm has to end",
    spec: three_nodes,
    workload: default_workload,
    script: |driver| {
        begin(driver)?;
        driver.take_snapshots()?;
        let node = driver.random_node();
        driver.damage_file(node, DiskDamage::FlippedBit, "snapshot-");
        wait_for_repairs(driver, node, 1)?;
        driver.run_ms(CALM_MS);
        Ok(())
    },
};

pub(super) const STORE: Scenario = Scenario {
    name: "repair-store",
    summary: "one store goes wrong again and again: it is reloaded, then replaced, then given up",
    spec: frequent_snapshots,
    workload: |_rng| Workload { value_bytes: 400, ..Workload::default() },
    script: store,
};

pub(super) const OBSERVED: Scenario = Scenario {
    name: "repair-observed",
    summary: "a store goes wrong on a node that only records what it would do",
    spec: three_nodes,
    workload: default_workload,
    script: observed,
};

pub(super) const IN_TURN: Scenario = Scenario {
    name: "repairs-in-turn",
    summary: "bits flip in the memory of several or all nodes, with a kill or a partition meanwhile",
    spec: usually_three_nodes,
    workload: default_workload,
    script: in_turn,
};

pub(super) const FEW_VOTERS: Scenario = Scenario {
    name: "repair-with-few-voters",
    summary: "a store is damaged in a cluster of one or two, or of three with a dead node",
    spec: up_to_three_nodes,
    workload: default_workload,
    script: few_voters,
};

pub(super) const DIRECTORY: Scenario = Scenario {
    name: "repair-directory",
    summary: "a node cannot start, waits for a quorum, and loses power while it sets its files aside",
    spec: three_nodes,
    workload: default_workload,
    script: directory,
};

/// The time limit for finding damage, with a scrub every three seconds, and for repairing it.
const REPAIRED_WITHIN_MS: u64 = 15_000;

/// Longer than an alarm may outlast its cause.
const CALM_MS: u64 = 16_000;

/// Where the first slot begins in a vote file.
const VOTE_SLOTS_AT: u64 = 4_096;

fn usually_three_nodes(rng: &mut Rng) -> ClusterSpec {
    ClusterSpec { nodes: *rng.pick(&[3, 3, 5]), ..ClusterSpec::default() }
}

fn up_to_three_nodes(rng: &mut Rng) -> ClusterSpec {
    ClusterSpec { nodes: *rng.pick(&[1, 2, 3]), ..ClusterSpec::default() }
}

/// Waits until the cluster has run for long enough to have its secret.
fn begin(driver: &mut ScenarioDriver) -> Result<u32, WaitTimeout> {
    driver.begin()?;
    let ms = driver.rng().between(1_500..=2_500);
    driver.run_ms(ms);
    driver.wait_for_leader()
}

fn files(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    begin(driver)?;
    driver.take_snapshots()?;
    let (leadership, node) = (driver.leadership()?, driver.random_node());
    for (done, prefix) in (1..).zip(["log-", "snapshot-", "vote-", "folder"]) {
        let is_large = done <= 2;
        let damage =
            if is_large { *driver.rng().pick(&DiskDamage::ALL) } else { DiskDamage::FlippedBit };
        let Some(place) = written_place(driver, node, prefix) else {
            return Err(WaitTimeout { what: "file to damage", ms: 0 });
        };
        driver.damage_at(node, damage, &place);
        wait_for_repairs(driver, node, done)?;
        require_kept(driver, node, &place.file);
        let is_gone = driver.run_until(2_000, |cluster| {
            prefix == "folder" || cluster.synced_files(node, &place.file).is_empty()
        });
        driver.require(is_gone, Rule::RepairEnds, || format!("{} is still in use", place.file));
    }
    driver.require_same_leader(leadership, "files were repaired");
    driver.cut_power(node);
    driver.restart(node);
    driver.wait("start of the node", 5_000, |driver| driver.state(node).is_some())?;
    let repairs = driver.repairs(node);
    driver.require((repairs.begun, repairs.restarts) == (4, 0), Rule::RepairNeeded, || {
        format!("four files of node {node} were damaged, and it has {repairs:?}")
    });
    Ok(())
}

/// A byte in the first half of what was written to the oldest file with this prefix.
fn written_place(driver: &mut ScenarioDriver, node: u32, prefix: &str) -> Option<FilePlace> {
    let (file, content) = driver.synced_files(node, prefix).into_iter().next()?;
    let used = (0_u64..).zip(content.iter()).filter(|(_offset, byte)| **byte != 0);
    // A slot of the vote is written again before a scrub may come to it.
    let lasts = |offset: &u64| prefix != "vote-" || *offset < VOTE_SLOTS_AT;
    let used: Vec<u64> = used.map(|(offset, _byte)| offset).filter(lasts).collect();
    let first_half = used.get(..used.len() / 2).filter(|half| !half.is_empty())?;
    Some(FilePlace { file, offset: *driver.rng().pick(first_half) })
}

fn observed(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.set_repair_mode(RepairMode::Observe);
    begin(driver)?;
    let node = driver.random_node();
    let fault = driver.apply_wrongly(node);
    driver.wait("record of what would be done", REPAIRED_WITHIN_MS, |driver| {
        let events = driver.repair_of(node).map(|it| it.events(1)).unwrap_or_default();
        events.iter().any(|event| event.step == RepairStep::Observed.as_str())
    })?;
    // The node judges its health twice meanwhile.
    driver.run_ms(2_500);
    let is_untouched = driver.repairs(node).begun == 0 && !driver.damage(node).is_empty();
    driver.require(is_untouched, Rule::RepairNeeded, || format!("node {node} was to observe"));
    driver.kill_and_restart(node);
    driver.end(fault);
    Ok(())
}

fn store(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    begin(driver)?;
    let node = driver.random_node();
    driver.wait("purge of the log", 20_000, |driver| {
        driver.state(node).is_some_and(|state| state.purged.is_some())
    })?;
    for done in 1..=3 {
        let fault = strike(driver, node);
        wait_for_repairs(driver, node, done)?;
        driver.end(fault);
        driver.wait_for_writes(5)?;
    }
    require_kept(driver, node, "snapshot-");
    // The limit outlasts the process.
    driver.kill_and_restart(node);
    driver.run_ms(500);
    let fault = strike(driver, node);
    driver.wait("end of the attempts", REPAIRED_WITHIN_MS, |driver| {
        driver.repair_of(node).is_some_and(|it| it.status().phase == RepairPhase::GaveUp)
    })?;
    driver.wait_for_writes(5)?;
    let repairs = driver.repairs(node);
    driver.require(repairs.restarts == 3, Rule::RepairEnds, || format!("it has {repairs:?}"));
    driver.kill_and_restart(node);
    driver.end(fault);
    Ok(())
}

/// Makes the store of the node wrong, in one of two ways.
pub(super) fn strike(driver: &mut ScenarioDriver, node: u32) -> FaultId {
    if driver.rng().percent(50) {
        driver.apply_wrongly(node)
    } else {
        driver.flip_bit_in_memory(node)
    }
}

fn in_turn(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    begin(driver)?;
    let mut nodes: Vec<u32> = driver.nodes().collect();
    driver.rng().shuffle(&mut nodes);
    if driver.rng().percent(60) {
        nodes.truncate(2);
    }
    let faults: Vec<_> = nodes.iter().map(|node| driver.flip_bit_in_memory(*node)).collect();
    if driver.rng().percent(60) {
        scrub_together(driver, &nodes);
    }
    driver.wait("first repair", REPAIRED_WITHIN_MS, |driver| {
        nodes.iter().any(|node| driver.repairs(*node).begun > 0)
    })?;
    let (before_ms, for_ms) = (driver.rng().below(600), driver.rng().between(100..=2_000));
    driver.run_ms(before_ms);
    let other = driver.random_node();
    let cut = driver.rng().percent(50).then(|| driver.inject(Fault::Partition, &[other]));
    if cut.is_none() {
        driver.kill_process(other);
    }
    driver.run_ms(for_ms);
    cut.into_iter().for_each(|cut| driver.end(cut));
    driver.restart(other);
    wait_for_right_stores(driver)?;
    faults.into_iter().for_each(|fault| driver.end(fault));
    Ok(())
}

/// Lets these nodes find their damage in the same moment, so that they ask for grants at once:
/// each scrubs when it wakes from a long pause. Slow links make the requests overlap.
fn scrub_together(driver: &mut ScenarioDriver, nodes: &[u32]) {
    driver.run_ms(200);
    let all: Vec<u32> = driver.nodes().collect();
    let pause = driver.inject(Fault::Pause, &all);
    driver.run_ms(3_200);
    let slow = driver.inject_by(Fault::Delay, nodes, 20..=20);
    driver.end(pause);
    driver.run_ms(500);
    driver.end(slow);
}

fn few_voters(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    begin(driver)?;
    let node = driver.random_node();
    let dead = (driver.spec().nodes == 3).then(|| driver.other_node(node));
    if let Some(dead) = dead {
        driver.kill_process(dead);
        driver.wait_for_writes(3)?;
    }
    let fault = driver.flip_bit_in_memory(node);
    if let Some(dead) = dead {
        driver.wait("denial of the grant", REPAIRED_WITHIN_MS, |driver| {
            let status = driver.repair_of(node).map(|it| it.status());
            status.is_some_and(|status| status.phase == RepairPhase::Waiting)
        })?;
        driver.run_ms(2_000);
        driver.wait_for_writes(5)?;
        driver.require(driver.repairs(node).begun == 0, Rule::ToleranceKept, || {
            format!("node {node} has left for a repair, although the quorum needs it")
        });
        driver.restart(dead);
    }
    wait_for_repairs(driver, node, 1)?;
    driver.end(fault);
    Ok(())
}

fn directory(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    begin(driver)?;
    let node = driver.random_node();
    let (old, other) = (driver.identity(node), driver.other_node(node));
    driver.kill_process(node);
    let prefix = "vote-";
    let damage = *driver.rng().pick(&[DiskDamage::FlippedBit, DiskDamage::UnreadableSector]);
    for (file, _content) in driver.synced_files(node, prefix) {
        for offset in [4_104, 8_200] {
            driver.damage_at(node, damage, &FilePlace { file: file.clone(), offset });
        }
    }
    let cut = driver.inject(Fault::Partition, &[other]);
    driver.restart(node);
    driver.run_ms(4_000);
    let kept = driver.synced_files(node, "damaged-").len();
    driver.require(kept == 0 && driver.repairs(node).begun == 0, Rule::ToleranceKept, || {
        format!("node {node} has given up its directory while the others were no quorum")
    });
    driver.set_crash_point(node, CrashPoint::BeforeSetAside);
    driver.end(cut);
    if !driver.wait_for_crash_point(node, REPAIRED_WITHIN_MS) {
        return Err(WaitTimeout { what: "grant to rebuild", ms: REPAIRED_WITHIN_MS });
    }
    driver.cut_power(node);
    driver.restart(node);
    driver.wait("new node id", 5_000, |driver| driver.identity(node).is_some())?;
    wait_for_vote(driver, node)?;
    wait_for_repairs(driver, node, 1)?;
    require_kept(driver, node, prefix);
    let (new, voters) = (driver.identity(node), driver.voters());
    driver.require(new != old && voters == Some(3), Rule::RepairEnds, || {
        format!("node {old:x?} was to be replaced; it is now {new:x?}, of {voters:?} voters")
    });
    Ok(())
}

fn wait_for_repairs(driver: &mut ScenarioDriver, node: u32, done: u64) -> Result<(), WaitTimeout> {
    driver.wait("end of a repair", REPAIRED_WITHIN_MS, |driver| driver.repairs(node).done >= done)
}

/// Waits until no store is wrong or reported as damaged.
pub(super) fn wait_for_right_stores(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.wait("repair of all stores", 4 * REPAIRED_WITHIN_MS, |driver| {
        driver.nodes().all(|node| {
            driver.damage(node).is_empty() && !driver.record().lock().is_store_wrong(node)
        })
    })
}

fn require_kept(driver: &ScenarioDriver, node: u32, name: &str) {
    let is_kept = driver.synced_files(node, "damaged-").iter().any(|(kept, _)| kept.contains(name));
    driver.require(is_kept, Rule::RepairEnds, || format!("node {node} has not kept {name}"));
}
