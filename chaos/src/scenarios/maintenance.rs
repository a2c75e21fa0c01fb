//! The maintenance work of years in an hour: nodes are restarted in turn, leadership is
//! transferred, and revisions are compacted, with occasional faults.
//!
//! The long variant also adds and removes members. In the short ones every voter must keep its
//! vote.

use mainstay_client::ElectionCause;
use mainstay_tools::scenario::Fault;
use mainstay_world::Rng;

use super::{Scenario, default_workload, membership};
use crate::{
    checkers::Rule,
    cluster::{ClusterSpec, FaultId},
    driver::{ScenarioDriver, WaitTimeout},
    workload::{AdminOp, AdminOutcome, Workload},
};

pub(super) const ROLLING_RESTARTS: Scenario = Scenario {
    name: "rolling-restarts",
    summary: "all nodes are stopped and restarted, one after the other, under load",
    spec,
    workload: busy,
    script: rolling_restarts,
};

pub(super) const MAINTENANCE: Scenario = Scenario {
    name: "maintenance",
    summary: "orderly restarts, leadership transfers and compactions while a node has a fault",
    spec,
    workload: default_workload,
    script: |driver| maintenance(driver, 90_000, false),
};

/// Twenty runs correspond to a day.
pub(super) const MAINTENANCE_FOR_AN_HOUR: Scenario = Scenario {
    name: "maintenance-for-an-hour",
    summary: "72 minutes of `maintenance` with changes of members; 20 seeds simulate a day",
    spec: |rng| ClusterSpec { spares: 3, ..spec(rng) },
    workload: few_calls,
    script: |driver| maintenance(driver, 72 * 60_000, true),
};

/// Small logs, so that snapshots are taken and sent frequently.
fn spec(rng: &mut Rng) -> ClusterSpec {
    let nodes = if rng.percent(70) { 3 } else { 5 };
    ClusterSpec { nodes, log_bytes_min: 16 * 1024, ..ClusterSpec::default() }
}

fn busy(rng: &mut Rng) -> Workload {
    Workload { pause_ms: 5..=40, value_bytes: 300, ..default_workload(rng) }
}

fn few_calls(rng: &mut Rng) -> Workload {
    // Enough calls by enough clients, so that a gap after a fault is due to the cluster and not to
    // the clients: two workers may both be waiting for a read from the node with the stalled disk
    // while writes would succeed.
    Workload {
        writers: 4,
        pause_ms: 200..=1_000,
        value_bytes: 300,
        leases: 1,
        local_writers: 0,
        ..default_workload(rng)
    }
}

fn rolling_restarts(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    let voters = driver.voters();
    for _round in 0..2 {
        for node in driver.nodes() {
            let has_led = driver.leader() == Some(node);
            restart(driver, node, false);
            driver.wait_for_writes(10)?;
            driver.run_ms(1_000);
            if has_led {
                driver.require_election_cause(
                    node,
                    ElectionCause::Shutdown,
                    Rule::TransferTruth,
                )?;
            }
        }
        compact(driver)?;
    }
    keep_their_votes(driver, voters);
    Ok(())
}

fn maintenance(
    driver: &mut ScenarioDriver,
    ms: u64,
    changes_members: bool,
) -> Result<(), WaitTimeout> {
    driver.begin()?;
    let voters = driver.voters();
    let until_us = driver.now_us() + 1_000 * ms;
    while driver.now_us() < until_us && !driver.is_over() {
        let node = driver.random_node();
        let fault = if driver.rng().percent(50) { inject_random_fault(driver, node) } else { None };
        match driver.rng().below(if changes_members { 9 } else { 5 }) {
            // Operators often restart the node that has a fault.
            0 | 1 => restart(driver, node, fault.is_some()),
            2 => transfer(driver)?,
            3 => compact(driver)?,
            4 => {}
            _ => membership::change(driver)?,
        }
        let ms = driver.rng().between(200..=5_000);
        driver.run_ms(ms);
        if let Some(fault) = fault {
            driver.end(fault);
        }
        if changes_members {
            membership::restart_ended_nodes(driver);
        }
        for node in driver.nodes() {
            driver.restart(node);
        }
        driver.wait_for_writes(1)?;
        let ms = driver.rng().between(1_000..=20_000);
        driver.run_ms(ms);
        if !changes_members {
            keep_their_votes(driver, voters);
        }
    }
    if changes_members { membership::settle(driver) } else { Ok(()) }
}

/// Injects a random fault on one node, which a quorum tolerates. `None` for faults that end when
/// the node is started.
pub(super) fn inject_random_fault(driver: &mut ScenarioDriver, node: u32) -> Option<FaultId> {
    match driver.rng().below(7) {
        0 => Some(driver.inject(Fault::Partition, &[node])),
        1 => Some(driver.inject(Fault::DropIncoming, &[node])),
        2 => Some(driver.inject_by(Fault::Delay, &[node], 15..=15)),
        3 => Some(driver.inject(Fault::DiskStall, &[node])),
        4 => Some(driver.inject_by(Fault::SlowDisk, &[node], 10..=60)),
        5 => {
            driver.kill_process(node);
            None
        }
        _ => {
            driver.cut_power(node);
            None
        }
    }
}

/// Tells the node to stop, waits until its process has ended, and starts it again. A node that is
/// down is only started.
fn restart(driver: &mut ScenarioDriver, node: u32, hangs: bool) {
    stop(driver, node, hangs);
    driver.restart(node);
}

/// Tells a running node to stop and waits until its process has ended. If its disk is stalled
/// (`hangs`), the process may have to be killed.
pub(super) fn stop(driver: &mut ScenarioDriver, node: u32, hangs: bool) {
    if driver.is_up(node) {
        driver.request_stop(node);
        let ended = driver.run_until(STOPS_WITHIN_MS, |cluster| cluster.ended(node).is_some());
        if !ended {
            // A supervisor also kills the process after a timeout.
            driver.note(format!("node {node} was told to stop and does not end"));
        }
        driver.require(ended || hangs, Rule::Liveness, || {
            format!("node {node} was told to stop and runs after {STOPS_WITHIN_MS} ms")
        });
        driver.kill(node);
        let ms = driver.rng().between(0..=1_000);
        driver.run_ms(ms);
    }
}

/// The time limit that a node gives to running requests, plus some time for the shutdown.
const STOPS_WITHIN_MS: u64 = 35_000;

pub(super) fn transfer(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let through = driver.random_node();
    let to = if driver.rng().percent(50) { Some(driver.random_node()) } else { None };
    let op = driver.send(AdminOp::Transfer { through, to });
    let outcome = driver.wait_for_admin_op(op)?;
    driver.note(format!("transfer through node {through} to {to:?}: {outcome:?}"));
    Ok(())
}

/// Compacts old revisions. The request may be refused only during a fault.
pub(super) fn compact(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let through = driver.random_node();
    let op = driver.send(AdminOp::Compact { through });
    let outcome = driver.wait_for_admin_op(op)?;
    if let AdminOutcome::Compacted(revision) = outcome {
        driver.note(format!("compacted below revision {revision}"));
    }
    Ok(())
}

fn keep_their_votes(driver: &ScenarioDriver, voters: Option<usize>) {
    let now = driver.voters();
    driver.require(now.is_none() || now == voters, Rule::ToleranceKept, || {
        format!("there were {voters:?} voters, now {now:?}, and nobody removed one")
    });
}
