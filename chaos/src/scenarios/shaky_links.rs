//! Slow, jittery and lossy links, and links that delay all messages for a while.

use super::{Scenario, default_workload, three_nodes};
use crate::driver::{ScenarioDriver, WaitTimeout};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "shaky-links",
    summary: "links are slow, then jittery, then lossy, then hold messages back",
    spec: three_nodes,
    workload: default_workload,
    script,
};

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let leader = driver.begin()?;
    let slow = driver.slow_links(&[leader], 20);
    driver.run_ms(3_000);
    driver.end(slow);
    let jitter = driver.jittery_links(&[leader], 60);
    driver.run_ms(3_000);
    driver.end(jitter);
    let node = driver.random_node();
    let lossy = driver.lossy_links(&[node], 20);
    driver.run_ms(4_000);
    driver.end(lossy);
    let leader = driver.wait_for_leader()?;
    let held = driver.hold(&[leader]);
    driver.run_ms(2_000);
    driver.end(held);
    driver.wait_for_writes(10)
}
