//! No faults: the cluster must serve requests, and the leader must stay in office.

use super::{Scenario, default_workload, three_nodes, warnings::run_without_warning};
use crate::driver::{ScenarioDriver, WaitTimeout};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "steady",
    summary: "no faults; the baseline for measurements",
    spec: three_nodes,
    workload: default_workload,
    script,
};

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    run_without_warning(driver, 10_000);
    driver.wait_for_writes(10)
}
