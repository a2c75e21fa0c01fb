//! All nodes lose power at the same time: acknowledged writes must be on the disks.

use mainstay_world::Rng;

use super::{Scenario, default_workload, three_nodes};
use crate::{
    driver::{ScenarioDriver, WaitTimeout},
    workload::Workload,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "power-loss-of-all",
    summary: "all nodes lose power at once, several times, under load",
    spec: three_nodes,
    workload: busy,
    script,
};

fn busy(rng: &mut Rng) -> Workload {
    Workload { think_ms: 5..=40, value_len: 200, ..default_workload(rng) }
}

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for _round in 0..4 {
        driver.begin()?;
        let ms = driver.rng().between(100..=1_500);
        driver.run_ms(ms);
        driver.cut_all_power();
        driver.run_ms(100);
        for node in driver.nodes() {
            driver.restart(node);
        }
    }
    driver.wait_for_writes(10)
}
