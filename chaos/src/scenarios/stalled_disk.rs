//! First one disk at a time is stalled, then all disks are slow.

use super::{Scenario, default_workload, three_nodes};
use crate::{
    driver::{ScenarioDriver, WaitTimeout},
    timeline::FaultKind,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "stalled-disk",
    summary: "a follower's disk hangs, then the leader's, then all disks are slow",
    spec: three_nodes,
    workload: default_workload,
    script,
};

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let leader = driver.begin()?;
    let follower = driver.other_node(leader);
    for node in [follower, leader] {
        let stall =
            driver.inject_disk_fault(node, FaultKind::DiskStall, "", |disk| disk.stalled = true);
        let ms = driver.rng().between(500..=4_000);
        driver.run_ms(ms);
        driver.end(stall);
        driver.wait_for_writes(5)?;
    }
    let slow: Vec<_> = driver
        .nodes()
        .map(|node| {
            driver.inject_disk_fault(node, FaultKind::SlowDisk, "10 to 60 ms", |disk| {
                disk.sync_ms = 10..=60;
            })
        })
        .collect();
    driver.run_ms(3_000);
    slow.into_iter().for_each(|fault| driver.end(fault));
    driver.wait_for_writes(5)
}
