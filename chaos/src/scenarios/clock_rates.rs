//! Clock rates with an error of up to 10 %: a follower with a fast clock must not replace a leader
//! with a slow one.

use mainstay_world::Rng;

use super::{Scenario, default_workload};
use crate::{
    cluster::ClusterSpec,
    driver::{ScenarioDriver, WaitTimeout},
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "clock-rates",
    summary: "the leader's clock runs 10 % too slow and the others' too fast; leadership must not change",
    spec,
    workload: default_workload,
    script,
};

fn spec(_rng: &mut Rng) -> ClusterSpec {
    ClusterSpec { clock_error_per_mille: 110, ..ClusterSpec::default() }
}

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    for rates in [[900, 1_100], [1_100, 900]] {
        driver.run_ms(1_000);
        let leadership = driver.leadership()?;
        let bent: Vec<_> = driver
            .nodes()
            .map(|node| driver.set_clock_rate(node, rates[usize::from(node != leadership.leader)]))
            .collect();
        driver.run_ms(15_000);
        driver.require_same_leader(leadership, "clocks ran at different rates");
        bent.into_iter().for_each(|fault| driver.end(fault));
    }
    driver.wait_for_writes(5)
}
