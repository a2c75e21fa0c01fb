//! Bit flips in stored data: the node serves correct data or refuses to start, and the others
//! continue.

use super::{Scenario, default_workload, three_nodes};
use crate::driver::{ScenarioDriver, WaitTimeout};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "bit-rot",
    summary: "bits flip in one node's files, and the node restarts",
    spec: three_nodes,
    workload: default_workload,
    script,
};

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    driver.run_ms(2_000);
    let node = driver.random_node();
    for _bit in 0..3 {
        driver.flip_bit(node);
    }
    driver.run_ms(500);
    driver.kill_process(node);
    driver.run_ms(200);
    driver.restart(node);
    driver.run_ms(1_000);
    if let Some(why) = driver.ended(node) {
        driver.note(format!("node {node}: {why}"));
    }
    driver.wait_for_writes(10)
}
