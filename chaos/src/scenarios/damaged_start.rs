//! Nodes start on damaged logs and snapshots. They must repair them without an operator as long as
//! each entry has a sound copy, and must not take part otherwise.

mod frames;

use std::sync::Arc;

use mainstay_disaster_recovery::ArchivedLogCopy;
use mainstay_repair::ArchivedLog as _;
use mainstay_tools::scenario::Fault;
use mainstay_world::{CrashPoint, Rng};

use self::frames::{Frame, frames};
use super::{Scenario, frequent_snapshots, three_nodes};
use crate::{
    checkers::Rule,
    cluster::ClusterSpec,
    driver::{ScenarioDriver, WaitTimeout, offline_commands::block_on},
    simulated::disk::{DiskDamage, FilePlace},
    workload::Workload,
};

pub(super) const LOGS: Scenario = Scenario {
    name: "damaged-logs",
    summary: "the logs of all nodes are damaged at different entries, and all nodes restart",
    spec: sometimes_purging,
    workload: busy,
    script: damaged_logs,
};

pub(super) const SNAPSHOT: Scenario = Scenario {
    name: "damaged-snapshot",
    summary: "a node starts with a damaged snapshot, whose entries all logs have purged",
    spec: frequent_snapshots,
    workload: busy,
    script: damaged_snapshot,
};

pub(super) const ONLY_ARCHIVED: Scenario = Scenario {
    name: "only-the-archive-has-it",
    summary: "an archived entry is damaged in the logs of all nodes",
    spec: archived,
    workload: busy,
    script: only_archived,
};

pub(super) const NO_COPY: Scenario = Scenario {
    name: "no-sound-copy",
    summary: "a committed entry is damaged in the logs of all nodes, and none may start",
    spec: three_nodes,
    workload: busy,
    script: no_copy,
};

/// The time limit for repairs, and for what a scenario needs before its damage, in milliseconds.
const WAIT_MS: u64 = 20_000;

/// Where a repair is interrupted.
const CRASH_POINTS: [CrashPoint; 3] =
    [CrashPoint::BeforeRepairSync, CrashPoint::AfterRepairRename, CrashPoint::BeforeSealSync];

fn sometimes_purging(rng: &mut Rng) -> ClusterSpec {
    if rng.percent(30) { frequent_snapshots(rng) } else { three_nodes(rng) }
}

fn archived(_rng: &mut Rng) -> ClusterSpec {
    ClusterSpec { is_archived: true, ..ClusterSpec::default() }
}

fn busy(_rng: &mut Rng) -> Workload {
    Workload { writers: 3, pause_ms: 10..=60, value_bytes: 200, ..Workload::default() }
}

fn damaged_logs(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let leader = driver.begin()?;
    sometimes_take_snapshots(driver)?;
    run_up_to(driver, 1_200);
    // The logs get several terms, tails that are not committed, or different lengths.
    let cut_off = if driver.rng().percent(50) { leader } else { driver.other_node(leader) };
    let cut = driver.rng().percent(60).then(|| driver.inject(Fault::Partition, &[cut_off]));
    run_up_to(driver, 800);
    let is_running = driver.rng().percent(50);
    if !is_running {
        stop_all(driver);
    }
    let spared = driver.rng().percent(20).then(|| driver.random_node());
    damage_different_entries(driver, spared);
    if is_running {
        run_up_to(driver, 100);
        stop_all(driver);
    }
    if let Some(cut) = cut {
        driver.end(cut);
    }

    let (isolated, interrupted) = (driver.random_node(), driver.random_node());
    let cut = driver.rng().percent(30).then(|| driver.inject(Fault::Partition, &[isolated]));
    let crash_point = *driver.rng().pick(&CRASH_POINTS);
    let is_interrupted = driver.rng().percent(40);
    if is_interrupted {
        driver.set_crash_point(interrupted, crash_point);
    }
    for node in shuffled_nodes(driver) {
        driver.restart(node);
        run_up_to(driver, 100);
    }
    if is_interrupted {
        driver.wait_for_crash_point(interrupted, 700);
        stop(driver, interrupted);
        driver.restart(interrupted);
    }
    if let Some(cut) = cut {
        run_up_to(driver, 800);
        driver.end(cut);
    }
    wait_until_all_run(driver)?;
    for node in spared.into_iter().filter(|node| has_evidence(driver, *node)) {
        driver.require(false, Rule::DamagedStart, || format!("node {node} repaired sound files"));
    }
    Ok(())
}

/// Damages up to three frames of each node, and some headers. Every entry that may be committed
/// keeps a sound copy.
fn damage_different_entries(driver: &mut ScenarioDriver, spared: Option<u32>) {
    let logs: Vec<Vec<Frame>> = driver.nodes().map(|node| frames(driver, node)).collect();
    // One node may lose the end of its log. Then any entry may be committed.
    let endless = driver.rng().percent(25).then(|| driver.random_node());
    let mut damaged: Vec<&Frame> = Vec::new();
    let leaves_a_copy = |frame: &Frame, damaged: &[&Frame]| {
        frame.entries.iter().all(|entry| {
            let copies = logs.iter().flatten().filter(|it| it.entries.contains(entry));
            let mut elsewhere = copies.filter(|copy| copy.node != frame.node).peekable();
            elsewhere.peek().is_none() && endless.is_none()
                || elsewhere.any(|copy| !damaged.contains(&copy))
        })
    };
    for node in shuffled_nodes(driver).into_iter().filter(|node| Some(*node) != spared) {
        let Some((last, earlier)) = logs[node as usize].split_last() else { continue };
        if endless == Some(node) && leaves_a_copy(last, &damaged) {
            last.make_unreadable(driver);
            damaged.push(last);
        }
        let mut candidates: Vec<&Frame> = earlier.iter().collect();
        driver.rng().shuffle(&mut candidates);
        if driver.rng().percent(40) {
            candidates.splice(..0, earlier.last());
        }
        let mut left = driver.rng().between(1..=3);
        for frame in candidates {
            if left > 0 && !damaged.contains(&frame) && leaves_a_copy(frame, &damaged) {
                let damage = *driver.rng().pick(&DiskDamage::ALL);
                frame.damage(driver, damage);
                damaged.push(frame);
                left -= 1;
            }
        }
        if driver.rng().percent(15) {
            let place = FilePlace { file: last.file.clone(), offset: driver.rng().below(512) };
            driver.damage_at(node, DiskDamage::FlippedBit, &place);
        }
        if driver.rng().percent(15) {
            let damage = *driver.rng().pick(&DiskDamage::ALL);
            let votes = driver.synced_files(node, "vote-").into_iter();
            for (file, _content) in votes {
                driver.damage_at(node, damage, &FilePlace { file, offset: 20 });
            }
        }
    }
}

fn damaged_snapshot(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    driver.wait("purge on all nodes", WAIT_MS, |driver| {
        driver.nodes().all(|node| driver.state(node).is_some_and(|it| it.purged > Some(10)))
    })?;
    let node = driver.random_node();
    stop(driver, node);
    let damage = *driver.rng().pick(&DiskDamage::ALL);
    for (file, content) in driver.synced_files(node, "snapshot-") {
        let used = (0_u64..).zip(content).filter(|(_offset, byte)| *byte != 0);
        let used: Vec<u64> = used.map(|(offset, _byte)| offset).collect();
        if !used.is_empty() {
            let offset = *driver.rng().pick(&used);
            driver.damage_at(node, damage, &FilePlace { file, offset });
        }
    }
    run_up_to(driver, 1_000);
    driver.restart(node);
    run_up_to(driver, 60);
    if driver.rng().percent(50) {
        stop(driver, node);
        driver.restart(node);
    }
    wait_until_all_run(driver)?;
    driver.require(has_evidence(driver, node), Rule::DamagedStart, || {
        format!("node {node} has not kept its damaged snapshot")
    });
    Ok(())
}

fn only_archived(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let entry = entry_behind_the_snapshots(driver)?;
    let leader = driver.wait_for_leader()?;
    let cluster_id = driver.consensus(leader).map_or(0, |it| it.local_identity().cluster_id);
    let archive = ArchivedLogCopy::new(driver.bucket().objects() as Arc<_>);
    // Also the other entries of its frames.
    let is_archived =
        || matches!(block_on(archive.entries_around(cluster_id, entry.0 + 8)), Ok(Some(_)));
    driver.wait("archived entry", WAIT_MS, |driver| {
        driver.now_us().is_multiple_of(200_000) && is_archived()
    })?;
    stop_all(driver);
    for frame in frames_with(driver, entry) {
        frame.damage(driver, DiskDamage::FlippedBit);
    }
    driver.nodes().for_each(|node| driver.restart(node));
    wait_until_all_run(driver)
}

fn no_copy(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let entry = entry_behind_the_snapshots(driver)?;
    driver.nodes().for_each(|node| driver.kill_process(node));
    let images: Vec<_> = driver.nodes().map(|node| driver.snapshot_disk(node)).collect();
    for frame in frames_with(driver, entry) {
        frame.damage(driver, DiskDamage::FlippedBit);
    }
    let logs = |driver: &ScenarioDriver| -> Vec<_> {
        let files = driver.nodes().flat_map(|node| driver.synced_files(node, "log-"));
        files.filter(|(name, _content)| !name.ends_with(".tmp")).collect()
    };
    let before = logs(driver);
    // While a member that may have a copy is away, the others wait.
    let nodes = shuffled_nodes(driver);
    nodes[1..].iter().for_each(|node| driver.restart(*node));
    driver.run_ms(5_000);
    let waits = |node: &u32| driver.ended(*node).is_none() && driver.state(*node).is_none();
    driver.require(nodes[1..].iter().all(waits), Rule::DamagedStart, || {
        format!("not all wait: {:?}", nodes.iter().map(|it| driver.ended(*it)).collect::<Vec<_>>())
    });
    driver.restart(nodes[0]);
    driver.run_ms(10);
    driver.wait("end of all nodes", WAIT_MS, |driver| {
        driver.nodes().all(|node| driver.ended(node).is_some())
    })?;
    for why in driver.nodes().filter_map(|node| driver.ended(node)) {
        let parts = ["is damaged from byte", "no sound copy of the log entr", "Revisions up to"];
        let is_complete = parts.iter().all(|part| why.contains(part));
        driver.require(is_complete, Rule::DamagedStart, || format!("a node ended with: {why}"));
        driver.note(why);
    }
    driver.require(logs(driver) == before, Rule::DamagedStart, || "a log was changed".into());
    for (node, image) in driver.nodes().zip(&images) {
        driver.undo_damage(node, image);
    }
    Ok(())
}

/// Waits until all logs have an entry, and a frame after it, that is later than any snapshot.
fn entry_behind_the_snapshots(driver: &mut ScenarioDriver) -> Result<(u64, u64), WaitTimeout> {
    driver.begin()?;
    sometimes_take_snapshots(driver)?;
    driver.wait_for_writes(10)?;
    let leader = driver.wait_for_leader()?;
    let entry = driver.state(leader).map(|state| (state.committed.unwrap_or(0), state.term));
    driver.wait_for_writes(10)?;
    Ok(entry.unwrap_or_default())
}

/// A small cluster has snapshots only if somebody has asked for them, so the seed decides.
pub(super) fn sometimes_take_snapshots(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    if driver.rng().percent(70) { driver.take_snapshots() } else { Ok(()) }
}

fn frames_with(driver: &ScenarioDriver, entry: (u64, u64)) -> Vec<Frame> {
    let all = driver.nodes().flat_map(|node| frames(driver, node));
    all.filter(|frame| frame.entries.contains(&entry)).collect()
}

/// Requires that every node comes to take part, without another restart.
pub(super) fn wait_until_all_run(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    // A process forgets why the one before it ended in its first step.
    driver.run_ms(2);
    driver.wait("start of all nodes", WAIT_MS, |driver| {
        driver.nodes().all(|node| driver.state(node).is_some())
            || driver.nodes().any(|node| driver.ended(node).is_some())
    })?;
    for (node, why) in driver.nodes().filter_map(|node| Some((node, driver.ended(node)?))) {
        driver.require(false, Rule::DamagedStart, || format!("node {node} ended: {why}"));
    }
    Ok(())
}

fn has_evidence(driver: &ScenarioDriver, node: u32) -> bool {
    !driver.synced_files(node, "damaged-").is_empty()
}

fn run_up_to(driver: &mut ScenarioDriver, ms_max: u64) {
    let ms = driver.rng().between(0..=ms_max);
    driver.run_ms(ms);
}

fn shuffled_nodes(driver: &mut ScenarioDriver) -> Vec<u32> {
    let mut nodes: Vec<u32> = driver.nodes().collect();
    driver.rng().shuffle(&mut nodes);
    nodes
}

fn stop(driver: &mut ScenarioDriver, node: u32) {
    if driver.rng().percent(50) { driver.kill_process(node) } else { driver.cut_power(node) }
}

fn stop_all(driver: &mut ScenarioDriver) {
    for node in shuffled_nodes(driver) {
        stop(driver, node);
        run_up_to(driver, 20);
    }
}
