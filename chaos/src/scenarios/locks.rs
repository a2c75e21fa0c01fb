//! Waiters at nodes that hang or are cut off: their calls end late or never, and are repeated at
//! other nodes.

use mainstay_scenario::Fault;

use super::Scenario;
use crate::{
    checkers::Rule,
    cluster::ClusterSpec,
    driver::{ScenarioDriver, WaitTimeout},
    workload::Workload,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "waiters-at-slow-nodes",
    summary: "nodes hang and are cut off while clients wait for locks there",
    spec: |_rng| ClusterSpec::default(),
    workload: |_rng| workload(Workload { writers: 1, leases: 0, ..Workload::default() }),
    script,
};

const PAUSES: u32 = 8;

/// The time within which locks have to change hands twice: a waiter that has not been told leaves
/// after eight seconds, and its lease ends three later.
const TWO_HOLDS_MS: u64 = 20_000;

/// `others`, with clients that take locks and one that takes them away.
pub(super) fn workload(others: Workload) -> Workload {
    Workload { locks: 4, lock_ttl_ms: 3_000, removes_locks: true, ..others }
}

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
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
