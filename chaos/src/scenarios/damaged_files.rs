//! Whole files are deleted, cut short or put back, on the members whose copy matters most. An
//! acknowledged write must be there in the end, or an alarm must name its revision.
//!
//! A log's last second is recorded nowhere else, so a stopped node's log is damaged only once it is
//! older than that (`docs/start/guarantees.md` has the limits).

use mainstay_tools::scenario::Fault;
use mainstay_world::Rng;

use super::{
    Scenario, damaged_start::sometimes_take_snapshots, default_workload, frequent_snapshots,
    three_nodes,
};
use crate::{
    checkers::Rule,
    cluster::ClusterSpec,
    driver::{ScenarioDriver, WaitTimeout},
    simulated::disk::{DiskImage, FileDamage},
    timeline::FaultKind,
};

pub(super) const HOLDER: Scenario = Scenario {
    name: "damaged-holder",
    summary: "files of one of the two nodes with the last writes are damaged while the other is down",
    spec: sometimes_purging,
    workload: default_workload,
    script: holder,
};

pub(super) const SOLE_MEMBER: Scenario = Scenario {
    name: "damaged-sole-member",
    summary: "files of a sole member are damaged: running it repairs them, stopped it loses nothing",
    spec: one_node,
    workload: default_workload,
    script: sole_member,
};

pub(super) const PUT_BACK: Scenario = Scenario {
    name: "directory-put-back",
    summary: "a node forgets acknowledged writes with its directory; their other holder names them",
    spec: three_nodes,
    workload: default_workload,
    script: put_back,
};

/// After this time without a new entry, the end of a log is recorded in the vote file.
pub(super) const END_RECORDED_MS: u64 = 2_500;

/// The time for a whole scrub and the repair of what it finds.
const SCRUB_AND_REPAIR_MS: u64 = 12_000;

/// Longer than a node with failed storage runs on, if its store is not the only copy.
const BEYOND_STORAGE_FAILED_MS: u64 = 65_000;

/// The time limit for a start, or for an alarm.
const WAIT_MS: u64 = 30_000;

fn sometimes_purging(rng: &mut Rng) -> ClusterSpec {
    if rng.percent(30) { frequent_snapshots(rng) } else { three_nodes(rng) }
}

fn one_node(rng: &mut Rng) -> ClusterSpec {
    ClusterSpec { nodes: 1, ..sometimes_purging(rng) }
}

/// Damages one random file of the node, or all that begin alike. `source` is an older image of its
/// disk, or for [`FileDamage::OfAnotherNode`] the disk of another node. Returns how the name
/// begins, if there was a file to damage.
pub(super) fn strike(
    driver: &mut ScenarioDriver,
    node: u32,
    damage: FileDamage,
    source: &DiskImage,
) -> Option<&'static str> {
    let mut prefixes = vec!["log-", "log-", "log-", "snapshot-", "folder", "secret"];
    // The cold values of a sole member have no other copy, unless their file is still open.
    if driver.spec().nodes > 1 || damage == FileDamage::Deleted {
        prefixes.push("values-");
    }
    // Nobody can know that a vote file is an older one.
    if damage != FileDamage::OlderVersion {
        prefixes.push("vote-");
    }
    driver.rng().shuffle(&mut prefixes);
    for prefix in prefixes {
        let mut files = driver.synced_files(node, prefix);
        driver.rng().shuffle(&mut files);
        let are_all_struck = driver.rng().percent(40);
        let mut is_struck = false;
        for (name, _content) in files {
            if are_all_struck || !is_struck {
                is_struck |= driver.damage_whole_file(node, damage, &name, source);
            }
        }
        if is_struck {
            return Some(prefix);
        }
    }
    None
}

/// Deletes all files whose names begin with one of the `prefixes`.
fn delete(driver: &mut ScenarioDriver, node: u32, prefixes: &[&str]) {
    let image = driver.snapshot_disk(node);
    for prefix in prefixes {
        for (name, _content) in driver.synced_files(node, prefix) {
            driver.damage_whole_file(node, FileDamage::Deleted, &name, &image);
        }
    }
}

/// Three nodes, of which only two have the last writes.
struct Holders {
    victim: u32,
    other: u32,
    behind: u32,
    /// The victim's disk before those writes.
    older: DiskImage,
}

/// Stops a follower, and lets the other two nodes acknowledge writes.
fn leave_one_behind(driver: &mut ScenarioDriver) -> Result<Holders, WaitTimeout> {
    driver.begin()?;
    sometimes_take_snapshots(driver)?;
    let ms = driver.rng().between(2_000..=4_000);
    driver.run_ms(ms);
    let leader = driver.wait_for_leader()?;
    let behind = driver.other_node(leader);
    let victim = driver.other_node(behind);
    let other = driver.nodes().find(|node| ![behind, victim].contains(node)).unwrap_or(leader);
    driver.kill_process(behind);
    let older = driver.snapshot_disk(victim);
    driver.wait_for_writes(20)?;
    Ok(Holders { victim, other, behind, older })
}

fn holder(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let Holders { victim, other, behind, older } = leave_one_behind(driver)?;
    if driver.rng().percent(10) {
        return lose_storage_and_files(driver, victim, &[other], &[behind]);
    }
    driver.kill_process(other);
    driver.run_ms(END_RECORDED_MS);
    if driver.rng().percent(60) {
        driver.kill_process(victim);
    }
    let damage = *driver.rng().pick(&FileDamage::ALL);
    let is_foreign = damage == FileDamage::OfAnotherNode;
    if driver.rng().percent(10) {
        delete(driver, victim, &["log-", "vote-", "snapshot-"]);
    } else {
        let source = if is_foreign { driver.snapshot_disk(behind) } else { older };
        strike(driver, victim, damage, &source);
    }
    let ms = driver.rng().below(5_000);
    driver.run_ms(ms);
    driver.kill_process(victim);
    // These two must not elect a leader that lacks the writes.
    driver.restart(victim);
    driver.restart(behind);
    driver.run_ms(4_000);
    driver.restart(other);
    wait_for_start(driver, victim)?;
    if let Some(why) = driver.ended(victim) {
        driver.require(is_foreign, Rule::DamagedStart, || format!("node {victim} ended: {why}"));
        driver.destroy_disk(victim);
    }
    Ok(())
}

fn sole_member(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let node = driver.begin()?;
    sometimes_take_snapshots(driver)?;
    driver.run_ms(2_500);
    let older = driver.snapshot_disk(node);
    driver.wait_for_writes(20)?;
    if driver.rng().percent(20) {
        return lose_storage_and_files(driver, node, &[], &[]);
    }
    let is_running = driver.rng().percent(50);
    if !is_running {
        driver.request_stop(node);
        driver.wait("end of the node", WAIT_MS, |driver| driver.ended(node).is_some())?;
        driver.kill_process(node);
    }
    let sound = driver.snapshot_disk(node);
    let struck = if is_running && driver.rng().percent(15) {
        delete(driver, node, &[""]);
        None
    } else {
        let damage = *driver.rng().pick(&FileDamage::ALL[..5]);
        strike(driver, node, damage, &older)
    };
    if is_running {
        driver.run_ms(SCRUB_AND_REPAIR_MS);
        driver.cut_power(node);
    }
    driver.restart(node);
    wait_for_start(driver, node)?;
    if let Some(why) = driver.ended(node) {
        driver.require(!is_running, Rule::RepairEnds, || format!("it had it all, and ends: {why}"));
        // What the other files held can be derived.
        let has_lost_data = matches!(struck, Some("log-" | "snapshot-" | "values-"));
        driver.require(
            has_lost_data && why.contains("damaged-data.md"),
            Rule::DamagedStart,
            || format!("after damage to {struck:?} it ends with: {why}"),
        );
        driver.undo_damage(node, &sound);
    }
    Ok(())
}

/// The storage of `node` fails, the `holders` of its writes die, its files are deleted, and the nodes
/// `behind` it return. Its memory is then the only copy, which must outlast all that.
fn lose_storage_and_files(
    driver: &mut ScenarioDriver,
    node: u32,
    holders: &[u32],
    behind: &[u32],
) -> Result<(), WaitTimeout> {
    let kind = FaultKind::Step(Fault::FailedSync);
    let syncs =
        driver.inject_disk_fault(node, kind, "all syncs", |disk| disk.failing_syncs = u32::MAX);
    driver.wait("failure of the storage", WAIT_MS, |driver| {
        let consensus = driver.consensus(node);
        consensus.is_some_and(|consensus| consensus.log.storage_failure().borrow().is_some())
    })?;
    holders.iter().for_each(|holder| driver.kill_process(*holder));
    let sound = driver.snapshot_disk(node);
    let revision = |driver: &ScenarioDriver| driver.replica(node).map(|replica| replica.revision);
    let before = revision(driver);
    delete(driver, node, &[""]);
    // A leader goes on replicating for a moment after its storage has failed.
    driver.run_ms(2_000);
    behind.iter().for_each(|behind| driver.restart(*behind));
    let rest = driver.rest_clients();
    driver.run_ms(BEYOND_STORAGE_FAILED_MS);
    let is_kept = driver.ended(node).is_none() && revision(driver) >= before;
    driver.require(is_kept, Rule::RepairEnds, || format!("node {node} has ended the only copy"));
    driver.undo_damage(node, &sound);
    driver.end(syncs);
    driver.end(rest);
    holders.iter().chain([&node]).for_each(|node| driver.restart(*node));
    Ok(())
}

fn put_back(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let Holders { victim, other, behind, older } = leave_one_behind(driver)?;
    // The checkers of the history need one sequence of states.
    driver.control().stop();
    driver.wait("end of all calls", WAIT_MS, |driver| driver.control().busy() == 0)?;
    driver.run_ms(END_RECORDED_MS);
    driver.kill_process(other);
    driver.put_back_directory(victim, &older);
    driver.restart(victim);
    driver.restart(behind);
    driver.wait_for_leader()?;
    let ms = driver.rng().below(3_000);
    driver.run_ms(ms);
    for _start in 0..2 {
        driver.kill_and_restart(other);
        driver.wait("alarm", WAIT_MS, |driver| driver.lost_revisions(other).is_some())?;
        driver.run_ms(SCRUB_AND_REPAIR_MS);
    }
    let (kept, acknowledged) = (driver.replica(other), driver.newest_revision());
    let is_kept = kept.is_some_and(|kept| kept.revision >= acknowledged);
    driver.require(is_kept, Rule::LostWrite, || format!("node {other} has lost its writes, too"));
    driver.wait("record of the loss", WAIT_MS, |driver| {
        driver
            .consensus(behind)
            .is_some_and(|it| it.replica.read(|store| !store.losses().is_empty()))
    })
}

/// Waits until the node takes part, or has refused to.
fn wait_for_start(driver: &mut ScenarioDriver, node: u32) -> Result<(), WaitTimeout> {
    // A process forgets why the one before it ended in its first step.
    driver.run_ms(2);
    driver.wait("start or end of the node", WAIT_MS, |driver| {
        driver.state(node).is_some() || driver.ended(node).is_some()
    })
}
