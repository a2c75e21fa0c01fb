//! At any time one of five nodes has a fault, for half a minute.

use super::{Scenario, default_workload, five_nodes};
use crate::{
    driver::{ScenarioDriver, WaitTimeout},
    timeline::FaultKind,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "raft-under-chaos",
    summary: "one of five nodes always has a fault: partition, crash, power loss, pause or a disk that hangs",
    spec: five_nodes,
    workload: default_workload,
    script,
};

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    for _round in 0..12 {
        let node = driver.random_node();
        let fault = match driver.rng().below(5) {
            0 => Some(driver.partition(&[node])),
            1 => Some(driver.pause(node)),
            2 => Some(driver.inject_disk_fault(node, FaultKind::DiskStall, "", |disk| {
                disk.stalled = true;
            })),
            3 => {
                driver.kill_process(node);
                None
            }
            _ => {
                driver.cut_power(node);
                None
            }
        };
        let ms = driver.rng().between(500..=2_500);
        driver.run_ms(ms);
        match fault {
            Some(fault) => driver.end(fault),
            None => driver.restart(node),
        }
        driver.wait_for_writes(1)?;
    }
    Ok(())
}
