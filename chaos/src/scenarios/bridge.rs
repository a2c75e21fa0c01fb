//! Two groups of nodes are connected only through one node. A majority exists, but candidates of
//! both groups compete.

use super::{Scenario, default_workload, five_nodes};
use crate::driver::{ScenarioDriver, WaitTimeout};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "bridge",
    summary: "a partition in which only one of five nodes reaches both halves",
    spec: five_nodes,
    workload: default_workload,
    script,
};

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for _round in 0..2 {
        driver.begin()?;
        let bridge = driver.random_node();
        let cut = driver.partition_with_bridge(bridge);
        driver.run_ms(4_000);
        driver.wait_for_writes(5)?;
        driver.end(cut);
        driver.run_ms(1_000);
    }
    Ok(())
}
