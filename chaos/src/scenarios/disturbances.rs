//! What several scenarios do to a running cluster: faults that it tolerates, and routine operations.

use mainstay_tools::scenario::Fault;

use crate::{
    checkers::Rule,
    cluster::FaultId,
    driver::{ScenarioDriver, WaitTimeout},
    workload::{AdminOp, AdminOutcome},
};

/// The time limit that a node gives to running requests, plus some time for the shutdown.
const STOPS_WITHIN_MS: u64 = 35_000;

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
