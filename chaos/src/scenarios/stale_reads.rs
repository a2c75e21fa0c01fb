//! Stale reads while new leaders do not know yet which entries are committed.

use mainstay_world::Rng;

use super::{Scenario, default_workload, three_nodes};
use crate::{
    driver::{ScenarioDriver, WaitTimeout},
    workload::Workload,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "stale-reads",
    summary: "many stale reads while leaders change and do not know the commit index yet",
    spec: three_nodes,
    workload: stale,
    script,
};

fn stale(rng: &mut Rng) -> Workload {
    Workload { stale_percent: 60, think_ms: 2..=12, ..default_workload(rng) }
}

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for _round in 0..5 {
        let leader = driver.begin()?;
        driver.cut_all_power();
        driver.run_ms(50);
        for node in driver.nodes() {
            driver.restart(node);
        }
        // The first entry of the new leader commits slowly.
        let slow = driver.slow_links(&[leader], 15);
        driver.wait_for_writes(5)?;
        let leader = driver.wait_for_leader()?;
        let cut = driver.partition(&[leader]);
        driver.wait_for_writes(5)?;
        driver.end(cut);
        driver.end(slow);
    }
    Ok(())
}
