//! Cascading failures: two of five nodes lose power as leaders, then a third leader is killed. Its
//! restart restores the majority.

use super::{Scenario, default_workload, five_nodes};
use crate::driver::{ScenarioDriver, WaitTimeout};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "cascading-failures",
    summary: "three leaders in a cluster of five fail one after the other, then return",
    spec: five_nodes,
    workload: default_workload,
    script,
};

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let mut fallen = Vec::new();
    for _failure in 0..2 {
        let leader = driver.begin()?;
        driver.cut_power(leader);
        fallen.push(leader);
        driver.wait_for_writes(5)?;
    }
    let leader = driver.wait_for_leader()?;
    driver.kill_process(leader);
    driver.run_ms(2_000);
    driver.restart(leader);
    driver.wait_for_writes(5)?;
    for node in fallen {
        driver.restart(node);
        driver.run_ms(300);
    }
    driver.wait_for_writes(5)
}
