//! Wall clocks are wrong, run at different rates and jump, while leases depend on the replicated
//! clock.

use mainstay_world::Rng;

use super::Scenario;
use crate::{
    cluster::ClusterSpec,
    driver::{ScenarioDriver, WaitTimeout},
    workload::Workload,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "skewed-clocks",
    summary: "the wall clocks of the nodes differ while leaders change; no lease may expire early",
    spec,
    workload: many_leases,
    script,
};

fn spec(_rng: &mut Rng) -> ClusterSpec {
    ClusterSpec { clock_error_per_mille: 60, ..ClusterSpec::default() }
}

fn many_leases(_rng: &mut Rng) -> Workload {
    Workload { workers: 2, holders: 4, ..Workload::default() }
}

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for node in driver.nodes() {
        let hours = i64::try_from(driver.rng().below(48)).unwrap_or(0) - 24;
        driver.jump_clock(node, hours * 3_600_000);
        let per_mille = driver.rng().between(950..=1_050);
        let _bent = driver.set_clock_rate(node, per_mille);
    }
    driver.begin()?;
    for _round in 0..4 {
        driver.run_ms(1_500);
        let leader = driver.wait_for_leader()?;
        driver.jump_clock(leader, 3_600_000);
        driver.kill_process(leader);
        driver.run_ms(1_000);
        driver.restart(leader);
        driver.wait_for_writes(3)?;
    }
    Ok(())
}
