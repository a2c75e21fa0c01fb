//! A write fails, and later reads fail during a start: reported disk errors must not cause a loss
//! of data.

use super::{Scenario, default_workload, three_nodes};
use crate::{
    driver::{ScenarioDriver, WaitTimeout},
    timeline::FaultKind,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "io-errors",
    summary: "a write fails and the node restarts, then reads fail during the start",
    spec: three_nodes,
    workload: default_workload,
    script,
};

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for _round in 0..3 {
        let leader = driver.begin()?;
        let node = if driver.rng().percent(50) { leader } else { driver.other_node(leader) };
        let failing =
            driver.inject_disk_fault(node, FaultKind::IoError, "the next write", |disk| {
                disk.failing_writes = 1;
            });
        driver.run_ms(500);
        driver.kill_process(node);
        driver.end(failing);
        driver.restart(node);
        driver.wait_for_writes(5)?;
        let node = driver.random_node();
        driver.kill_process(node);
        let reads = u32::try_from(driver.rng().between(1..=3)).unwrap_or(1);
        let detail = format!("the next {reads} reads");
        let failing = driver.inject_disk_fault(node, FaultKind::IoError, &detail, |disk| {
            disk.failing_reads = reads;
        });
        driver.restart(node);
        driver.run_ms(500);
        if let Some(why) = driver.ended(node) {
            driver.note(format!("node {node}: {why}"));
        }
        driver.kill_process(node);
        driver.end(failing);
        driver.restart(node);
        driver.run_ms(500);
    }
    driver.wait_for_writes(10)
}
