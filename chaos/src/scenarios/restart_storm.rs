//! Processes are restarted repeatedly, first all at once and then one after the other.

use super::{Scenario, default_workload, three_nodes};
use crate::driver::{ScenarioDriver, WaitTimeout};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "restart-storm",
    summary: "all processes are killed at once, then nodes restart in quick succession, some after a power loss",
    spec: three_nodes,
    workload: default_workload,
    script,
};

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    let nodes: Vec<_> = driver.nodes().collect();
    for &node in &nodes {
        driver.kill_process(node);
    }
    driver.run_ms(200);
    for &node in &nodes {
        driver.restart(node);
    }
    driver.wait_for_writes(5)?;
    for _round in 0..12 {
        let node = driver.random_node();
        if driver.rng().percent(50) {
            driver.cut_power(node);
        } else {
            driver.kill_process(node);
        }
        let down_ms = driver.rng().between(1..=400);
        driver.run_ms(down_ms);
        driver.restart(node);
        let up_ms = driver.rng().between(1..=600);
        driver.run_ms(up_ms);
    }
    driver.wait_for_writes(5)
}
