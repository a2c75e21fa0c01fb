//! Disks become full: writes are refused, nothing is lost, and the cluster recovers when there is
//! free space again.

use mainstay_world::Rng;

use super::{Scenario, default_workload, three_nodes};
use crate::{
    driver::{ScenarioDriver, WaitTimeout},
    timeline::FaultKind,
    workload::Workload,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "resource-exhaustion",
    summary: "one disk is full, then all are, then there is space again",
    spec: three_nodes,
    workload: busy,
    script,
};

fn busy(rng: &mut Rng) -> Workload {
    Workload { think_ms: 5..=30, value_len: 800, ..default_workload(rng) }
}

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    let node = driver.random_node();
    let full = fill(driver, node);
    // A leader with a full disk transfers its leadership. Otherwise the leader must stay in office.
    driver.run_ms(3_000);
    driver.end(full);
    driver.run_ms(2_000);
    let full: Vec<_> = driver.nodes().map(|node| fill(driver, node)).collect();
    driver.run_ms(5_000);
    full.into_iter().for_each(|fault| driver.end(fault));
    driver.wait_for_writes(20)
}

fn fill(driver: &mut ScenarioDriver, node: u32) -> crate::cluster::FaultId {
    driver.inject_disk_fault(node, FaultKind::DiskFull, "", |disk| disk.capacity_bytes = 0)
}
