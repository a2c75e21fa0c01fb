//! Upgrades a cluster while clients write: node by node, or by stopping all nodes.
//!
//! In a rolling upgrade, the newer format must come into force when the last member is upgraded, and
//! not before, so that each node can be downgraded until then. A later downgrade is impossible: the
//! node must say so and lose no data.
//!
//! A release that takes no writes under the stored format must raise it first, even if members are
//! missing.

use mainstay_replica::versions::Versions;
use mainstay_world::Rng;

use super::{
    Scenario, default_workload,
    disturbances::{compact, inject_random_fault, stop, transfer},
};
use crate::{
    checkers::Rule,
    cluster::{ClusterSpec, releases},
    driver::{ScenarioDriver, WaitTimeout},
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "rolling-upgrade",
    summary: "the nodes are upgraded one after the other, and some are downgraded in between",
    spec,
    workload: default_workload,
    script: upgrade,
};

pub(super) const OLD_DATA: Scenario = Scenario {
    name: "old-data",
    summary: "all nodes stop, and a majority returns with a release that has to raise their format",
    spec,
    workload: default_workload,
    script: open_old_data,
};

/// The leader checks every second, and repeats the check for members that were unavailable.
const IN_FORCE_WITHIN_MS: u64 = 30_000;

/// A node that cannot apply further entries serves stale reads for a minute before it exits.
const GIVES_UP_WITHIN_MS: u64 = 75_000;

fn spec(rng: &mut Rng) -> ClusterSpec {
    let log_bytes_min = *rng.pick(&[16 * 1024, 64 * 1024 * 1024]);
    let nodes = if rng.percent(70) { 3 } else { 5 };
    ClusterSpec { nodes, log_bytes_min, versions: releases::older(), ..ClusterSpec::default() }
}

fn upgrade(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    let from = releases::older();
    let (before, newest) = (from.formats.1, releases::next().formats.1);
    require_format(driver, before);
    let mut waiting: Vec<u32> = driver.nodes().collect();
    let mut goes_back = driver.rng().percent(50).then(|| driver.random_node());
    while !waiting.is_empty() {
        require_no_newer_format(driver, before);
        let turn = usize::try_from(driver.rng().below(waiting.len() as u64)).unwrap_or_default();
        let node = waiting.swap_remove(turn);
        let other = driver.other_node(node);
        let fault =
            if driver.rng().percent(40) { inject_random_fault(driver, other) } else { None };
        start_with(driver, node, releases::next());
        let ms = driver.rng().between(200..=3_000);
        driver.run_ms(ms);
        if let Some(fault) = fault {
            driver.end(fault);
        }
        driver.restart(other);
        driver.wait_for_writes(5)?;
        if driver.rng().percent(40) {
            transfer(driver)?;
        }
        if goes_back == Some(node) && !waiting.is_empty() {
            goes_back = None;
            start_with(driver, node, from);
            waiting.push(node);
            driver.wait_for_writes(5)?;
        }
        if driver.rng().percent(30) {
            compact(driver)?;
        }
    }
    require_format(driver, newest);
    driver.wait_for_writes(10)?;
    let node = driver.random_node();
    start_with(driver, node, from);
    require_refusal(driver, node)?;
    require_format(driver, newest);
    driver.wait_for_writes(10)
}

fn open_old_data(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    let ms = driver.rng().below(3_000);
    driver.run_ms(ms);
    let nodes: Vec<u32> = driver.nodes().collect();
    for node in &nodes {
        driver.kill(*node);
        driver.set_versions(*node, releases::later());
    }
    // Responses that are still on their way arrive meanwhile.
    driver.run_ms(1_000);
    let missing = driver.random_node();
    nodes.iter().filter(|node| **node != missing).for_each(|node| driver.restart(*node));
    driver.wait_for_writes(1)?;
    let wanted = releases::later().write_format_min;
    let in_force = nodes.iter().filter_map(|node| driver.format(*node)).max();
    driver.require(in_force == Some(wanted), Rule::FormatInForce, || {
        format!("a write was acknowledged under format {in_force:?}, before {wanted} was in force")
    });
    driver.wait_for_writes(10)?;
    driver.restart(missing);
    require_format(driver, wanted);
    driver.wait_for_writes(10)
}

/// Stops the node in an orderly way and starts it with these supported versions.
fn start_with(driver: &mut ScenarioDriver, node: u32, versions: Versions) {
    stop(driver, node, false);
    driver.set_versions(node, versions);
    driver.note(format!("node {node} goes on with formats {:?}", versions.formats));
    driver.restart(node);
}

/// The node was started with an older version after the new format came into force. It must report
/// why it cannot continue, and must work again with the newer version.
fn require_refusal(driver: &mut ScenarioDriver, node: u32) -> Result<(), WaitTimeout> {
    // Until the new process has run, `ended` returns the reason of the previous one.
    driver.run_ms(10);
    let gave_up = driver.run_until(GIVES_UP_WITHIN_MS, |cluster| cluster.ended(node).is_some());
    let why = driver.ended(node).unwrap_or_default();
    driver.require(gave_up && why.contains("start this node with"), Rule::FormatInForce, || {
        format!("node {node} cannot follow the format in force, and says {why:?}")
    });
    driver.wait_for_writes(5)?;
    driver.kill(node);
    driver.set_versions(node, releases::next());
    driver.restart(node);
    driver.wait_for_agreement()
}

/// Requires that this format, which all members support, comes into force on every node.
fn require_format(driver: &mut ScenarioDriver, format: u64) {
    let in_force = driver.run_until(IN_FORCE_WITHIN_MS, |cluster| {
        cluster.nodes().all(|node| cluster.format(node) == Some(format))
    });
    driver.require(in_force, Rule::FormatInForce, || {
        format!("all members support format {format}, and it is not in force everywhere")
    });
}

/// Requires that no running node uses a newer format than this one.
fn require_no_newer_format(driver: &ScenarioDriver, format: u64) {
    let others: Vec<_> = driver
        .nodes()
        .filter_map(|node| {
            Some((node, driver.format(node).filter(|_| driver.ended(node).is_none())?))
        })
        .filter(|(_node, found)| *found > format)
        .collect();
    driver.require(others.is_empty(), Rule::FormatInForce, || {
        format!(
            "not all members support a newer format than {format}, but (node, format) {others:?}"
        )
    });
}
