//! Only the links of the leader are slow, and its clients rest. It can write over them, so it stays
//! until it has been slower than its peers for a while, which `degraded-leader-links` tests.

use mainstay_scenario::Fault;
use mainstay_world::Rng;

use super::{Scenario, default_workload, distances::require_short_pauses, three_nodes};
use crate::{
    driver::{ScenarioDriver, WaitTimeout},
    workload::Workload,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "slow-leader-links",
    summary: "only the leader's links are slow, by 40 ms; it must stay, and take the writes of quiet clients",
    spec: three_nodes,
    workload: quiet,
    script,
};

fn quiet(rng: &mut Rng) -> Workload {
    Workload {
        writers: 5,
        pause_ms: 1_000..=3_000,
        leases: 0,
        local_writers: 0,
        ..default_workload(rng)
    }
}

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    driver.run_ms(2_000);
    let leadership = driver.leadership()?;
    let slow = driver.inject_by(Fault::Delay, &[leadership.leader], 40..=40);
    driver.run_ms(3_000);
    require_short_pauses(driver, 5_000);
    driver.require_same_leader(leadership, "its links were slow by 40 ms");
    driver.end(slow);
    driver.wait_for_writes(10)
}
