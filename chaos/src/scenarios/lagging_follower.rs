//! A follower is cut off until the entries that it needs are purged, so that it receives a
//! snapshot.

use mainstay_world::Rng;

use super::{Scenario, default_workload, frequent_snapshots};
use crate::{
    driver::{ScenarioDriver, WaitTimeout},
    workload::Workload,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "lagging-follower",
    summary: "a follower is absent until it needs a snapshot, whose transfer is interrupted once",
    spec: frequent_snapshots,
    workload: busy,
    script,
};

fn busy(rng: &mut Rng) -> Workload {
    Workload { think_ms: 5..=30, value_len: 400, ..default_workload(rng) }
}

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for _round in 0..2 {
        let leader = driver.begin()?;
        let follower = driver.other_node(leader);
        let cut = driver.partition(&[follower]);
        driver.run_ms(5_000);
        driver.end(cut);
        if driver.rng().percent(50) {
            let ms = driver.rng().between(1..=600);
            driver.run_ms(ms);
            driver.cut_power(follower);
            driver.run_ms(100);
            driver.restart(follower);
        }
        driver.run_ms(3_000);
    }
    driver.wait_for_writes(10)
}
