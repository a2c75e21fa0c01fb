//! The leader's process is paused, and still considers itself the leader when it resumes.

use super::{Scenario, default_workload, three_nodes};
use crate::driver::{ScenarioDriver, WaitTimeout};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "paused-leader",
    summary: "the leader's process is paused for seconds and continues",
    spec: three_nodes,
    workload: default_workload,
    script,
};

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for _round in 0..3 {
        let leader = driver.begin()?;
        let pause = driver.pause(leader);
        driver.wait_for_writes(10)?;
        let ms = driver.rng().between(100..=3_000);
        driver.run_ms(ms);
        driver.end(pause);
        driver.run_ms(1_000);
    }
    Ok(())
}
