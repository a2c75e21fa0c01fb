//! All disks are slow, then all are stalled. No other node would be a better leader, so the leader
//! must stay in office.

use super::{Scenario, default_workload, three_nodes};
use crate::{
    cluster::FaultId,
    driver::{ScenarioDriver, WaitTimeout},
    simulated::disk::DiskFaults,
    timeline::FaultKind,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "slow-disks",
    summary: "all disks are slow at once, then all hang at once; leadership must not change",
    spec: three_nodes,
    workload: default_workload,
    script,
};

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    driver.run_ms(1_000);
    let leadership = driver.leadership()?;
    let slow = everywhere(driver, FaultKind::SlowDisk, "80 to 250 ms", |disk| {
        disk.sync_ms = 80..=250;
    });
    driver.run_ms(10_000);
    driver.require_same_leader(leadership, "all disks were slow");
    driver.wait_for_writes(5)?;
    slow.into_iter().for_each(|fault| driver.end(fault));
    driver.run_ms(1_000);
    let hanging = everywhere(driver, FaultKind::DiskStall, "", |disk| disk.stalled = true);
    driver.run_ms(4_000);
    driver.require_same_leader(leadership, "all disks hung");
    hanging.into_iter().for_each(|fault| driver.end(fault));
    driver.wait_for_writes(10)?;
    driver.run_ms(2_000);
    driver.require_same_leader(leadership, "all disks had hung");
    Ok(())
}

fn everywhere(
    driver: &mut ScenarioDriver,
    kind: FaultKind,
    detail: &str,
    change: impl Fn(&mut DiskFaults),
) -> Vec<FaultId> {
    driver.nodes().map(|node| driver.inject_disk_fault(node, kind, detail, &change)).collect()
}
