//! Bit flips in stored data: the node repairs its files at its next start, at the latest, and keeps
//! all that it has promised.

use super::{Scenario, damaged_start::wait_until_all_run, default_workload, three_nodes};
use crate::{
    driver::{ScenarioDriver, WaitTimeout},
    simulated::disk::DiskDamage,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "bit-rot",
    summary: "bits flip in one node's files, and the node restarts",
    spec: three_nodes,
    workload: default_workload,
    script,
};

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    driver.take_snapshots()?;
    driver.run_ms(2_000);
    let node = driver.random_node();
    for prefix in ["log-", "log-", "vote-", "snapshot-"] {
        driver.damage_file(node, DiskDamage::FlippedBit, prefix);
    }
    driver.run_ms(500);
    driver.kill_process(node);
    driver.run_ms(200);
    driver.restart(node);
    wait_until_all_run(driver)?;
    driver.wait_for_writes(10)
}
