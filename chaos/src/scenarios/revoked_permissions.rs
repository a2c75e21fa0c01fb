//! A permission is granted and revoked again and again, while leaders change and nodes fall behind.

use mainstay_tools::scenario::Fault;

use super::{Scenario, three_nodes};
use crate::{
    driver::{ScenarioDriver, WaitTimeout},
    workload::Workload,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "revoked-permissions",
    summary: "what a permission allowed is refused at once when it is revoked, whoever leads",
    spec: three_nodes,
    workload: |_rng| Workload { has_auth: true, ..Workload::default() },
    script,
};

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for _round in 0..4 {
        let leader = driver.begin()?;
        // A follower that lags because its links are slow.
        let late = driver.other_node(leader);
        let slow = driver.inject_by(Fault::Delay, &[late], 30..=30);
        driver.run_ms(2_000);
        driver.kill(leader);
        driver.run_ms(1_000);
        driver.restart(leader);
        driver.end(slow);
        let leader = driver.wait_for_leader()?;
        let cut = driver.inject(Fault::Partition, &[leader]);
        driver.wait_for_writes(5)?;
        driver.end(cut);
    }
    Ok(())
}
