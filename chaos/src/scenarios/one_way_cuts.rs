//! Links that fail in one direction: a leader that can send but not receive, and vice versa.

use super::{Scenario, default_workload, three_nodes};
use crate::driver::{ScenarioDriver, WaitTimeout};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "one-way-cuts",
    summary: "the leader receives nothing, then sends nothing, then the same for a follower",
    spec: three_nodes,
    workload: default_workload,
    script,
};

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let leader = driver.begin()?;
    let deaf = driver.drop_incoming(&[leader]);
    driver.run_ms(3_000);
    driver.end(deaf);
    driver.wait_for_writes(10)?;
    let leader = driver.wait_for_leader()?;
    let mute = driver.drop_outgoing(&[leader]);
    driver.run_ms(3_000);
    driver.end(mute);
    driver.wait_for_writes(10)?;
    let leader = driver.wait_for_leader()?;
    let follower = driver.other_node(leader);
    let mute = driver.drop_outgoing(&[follower]);
    driver.wait_for_writes(10)?;
    driver.run_ms(2_000);
    driver.end(mute);
    Ok(())
}
