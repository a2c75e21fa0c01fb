//! The maintenance work of years in an hour: nodes are restarted in turn, leadership is
//! transferred, and revisions are compacted, with occasional faults.
//!
//! The long variant also adds and removes members. In the short ones every voter must keep its
//! vote.

use mainstay_client::ElectionCause;
use mainstay_world::Rng;

use super::{
    Scenario, default_workload,
    disturbances::{compact, inject_random_fault, stop, transfer},
    membership,
};
use crate::{
    checkers::Rule,
    cluster::ClusterSpec,
    driver::{ScenarioDriver, WaitTimeout},
    workload::Workload,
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

/// Tells the node to stop, waits until its process has ended, and starts it again. A node that is
/// down is only started.
fn restart(driver: &mut ScenarioDriver, node: u32, hangs: bool) {
    stop(driver, node, hangs);
    driver.restart(node);
}

fn keep_their_votes(driver: &ScenarioDriver, voters: Option<usize>) {
    let now = driver.voters();
    driver.require(now.is_none() || now == voters, Rule::ToleranceKept, || {
        format!("there were {voters:?} voters, now {now:?}, and nobody removed one")
    });
}
