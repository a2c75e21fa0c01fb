//! Waiters whose calls end late, early or never, and are repeated at other nodes.

use mainstay_tools::scenario::Fault;

use super::{Scenario, disturbances};
use crate::{
    checkers::Rule,
    cluster::ClusterSpec,
    driver::{ScenarioDriver, WaitTimeout},
    workload::{AdminOp, Workload},
};

pub(super) const AT_SLOW_NODES: Scenario = Scenario {
    name: "waiters-at-slow-nodes",
    summary: "nodes hang and are cut off while clients wait for locks there",
    spec: |_rng| ClusterSpec::default(),
    workload: |_rng| workload(Workload { writers: 1, leases: 0, ..Workload::default() }),
    script: slow_down,
};

pub(super) const INTERRUPTED: Scenario = Scenario {
    name: "interrupted-waiters",
    summary: "nodes stop, die, limit their clients and refuse writes while clients wait for locks",
    spec: |_rng| ClusterSpec::default(),
    workload: |_rng| Workload {
        writers: 1,
        leases: 0,
        locks: 8,
        lock_ttl_ms: 3_000,
        ..Workload::default()
    },
    script: interrupt,
};

const PAUSES: u32 = 8;

const INTERRUPTIONS: u32 = 8;

/// The time within which locks have to change hands twice: a waiter that has not been told leaves
/// after eight seconds, and its lease ends three later.
const TWO_HOLDS_MS: u64 = 20_000;

/// `others`, with clients that take locks and one that takes them away.
pub(super) fn workload(others: Workload) -> Workload {
    Workload { locks: 4, lock_ttl_ms: 3_000, removes_locks: true, ..others }
}

fn slow_down(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    for _pause in 0..PAUSES {
        let (node, ms) = (driver.random_node(), driver.rng().between(500..=2_000));
        let pause = driver.inject(Fault::Pause, &[node]);
        driver.run_ms(ms);
        driver.end(pause);
        driver.run_ms(700);
    }
    let node = driver.random_node();
    let cut = driver.inject(Fault::Partition, &[node]);
    driver.run_ms(4_000);
    require_holds(driver, "while a node is cut off");
    driver.end(cut);
    driver.run_ms(2_000);
    Ok(())
}

fn interrupt(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    for _interruption in 0..INTERRUPTIONS {
        driver.run_ms(2_500);
        let (node, ms) = (driver.random_node(), driver.rng().between(500..=2_500));
        match driver.rng().below(4) {
            0 => driver.kill_and_restart(node),
            1 => stop_and_start(driver, node, "off"),
            2 => {
                set_read_only(driver, true)?;
                driver.run_ms(ms);
                set_read_only(driver, false)?;
            }
            _ => stop_and_start(driver, node, "10"),
        }
        driver.wait_for_leader()?;
    }
    driver.restore_options();
    driver.heal();
    require_holds(driver, "after the last interruption");
    Ok(())
}

/// The node starts with this limit of requests a second.
fn stop_and_start(driver: &mut ScenarioDriver, node: u32, rate: &str) {
    driver.alter_options(node, |config| {
        config.protection.set("node_rate", rate).expect("is a valid setting");
    });
    disturbances::stop(driver, node, false);
    driver.restart(node);
}

fn set_read_only(driver: &mut ScenarioDriver, read_only: bool) -> Result<(), WaitTimeout> {
    let through = driver.wait_for_leader()?;
    let sent = driver.send(AdminOp::SetReadOnly { through, read_only });
    driver.wait_for_admin_op(sent).map(drop)
}

/// Requires that locks go on changing hands.
pub(super) fn require_holds(driver: &mut ScenarioDriver, when: &str) {
    let began_us = driver.now_us();
    let holds = |driver: &ScenarioDriver| {
        let record = driver.record().lock();
        record.history.lock_holds.iter().filter(|hold| hold.from_us > began_us).count()
    };
    let are_taken = driver.wait("holder", TWO_HOLDS_MS, |driver| holds(driver) >= 2).is_ok();
    driver.require(are_taken, Rule::FreeLockTaken, || {
        format!("fewer than two clients got a lock in {TWO_HOLDS_MS} ms {when}")
    });
}
