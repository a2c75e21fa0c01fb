//! The leader becomes unreachable without closing a connection. Nodes that wait for its responses
//! must give up soon.

use mainstay_world::Rng;

use super::{Scenario, default_workload, three_nodes};
use crate::{
    driver::{ScenarioDriver, WaitTimeout},
    workload::Workload,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "silent-leader",
    summary: "the leader falls silent (network, process or power) while clients of every node write",
    spec: three_nodes,
    workload: pinned_clients,
    script,
};

/// Enough clients that every follower has several batches in transit to the lost leader.
fn pinned_clients(rng: &mut Rng) -> Workload {
    Workload { pinned_clients: 4, workers: 1, holders: 0, ..default_workload(rng) }
}

/// Longer than the time for which an earlier fault justifies an election.
const CALM_MS: u64 = 3_500;

/// Longer than the timeout of any request to the leader.
const SILENCE_MS: u64 = 12_000;

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let leader = driver.begin()?;
    driver.run_ms(CALM_MS);
    let held = driver.hold(&[leader]);
    driver.run_ms(SILENCE_MS);
    driver.end(held);

    let leader = driver.begin()?;
    driver.run_ms(CALM_MS);
    let paused = driver.pause(leader);
    driver.run_ms(SILENCE_MS);
    driver.end(paused);

    let leader = driver.begin()?;
    driver.run_ms(CALM_MS);
    driver.cut_power(leader);
    driver.run_ms(SILENCE_MS);
    driver.restart(leader);
    driver.wait_for_writes(10)
}
