//! The leader's disk is stalled for ten seconds: the leader must transfer its leadership, writes
//! must resume within the time limit, and the old leader must return as a follower, also if it is
//! killed during the stall.

use mainstay_scenario::Fault;

use super::{Scenario, default_workload, three_nodes};
use crate::{
    checkers::Rule,
    driver::{ScenarioDriver, WaitTimeout},
    timeline::Role,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "stalled-leader",
    summary: "the leader's disk hangs for 10 s; another node must lead and accept writes",
    spec: three_nodes,
    workload: default_workload,
    script,
};

/// The stall budget is at most a second, and a transfer takes some round trips.
const MOVED_WITHIN_MS: u64 = 1_500;

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for round in 0..2 {
        if round > 0 {
            // After it has replaced a leader in trouble, a leader does not transfer the leadership
            // again for a while.
            driver.run_ms(10_000);
        }
        let leader = driver.begin()?;
        driver.run_ms(500);
        let stall = driver.inject(Fault::DiskStall, &[leader]);
        let moved = driver.run_until(MOVED_WITHIN_MS, |cluster| {
            cluster.leader().is_some_and(|next| next != leader)
        });
        driver.require(moved, Rule::TitleKept, || {
            format!("the disk of node {leader} hangs for {MOVED_WITHIN_MS} ms and it still leads")
        });
        driver.run_ms(10_000 - MOVED_WITHIN_MS);
        let leadership = driver.leadership()?;
        let numbers = driver.require_election_cause(leader, "stall", Rule::TitleKept)?;
        let times_ms = numbers.get("oldest_sync_ms").zip(numbers.get("budget_ms"));
        let is_overdue = times_ms.is_some_and(|(sync_ms, budget_ms)| sync_ms >= budget_ms);
        driver.require(is_overdue, Rule::TitleKept, || {
            format!("node {leader} handed over as its disk hung, and the figures are {numbers:?}")
        });
        if round > 0 {
            driver.kill_process(leader);
        }
        driver.end(stall);
        driver.restart(leader);
        driver.wait_for_writes(10)?;
        driver.wait_for_agreement()?;
        driver.run_ms(4_000);
        driver.require_same_leader(leadership, "the old leader came back");
        let role = driver.state(leader).map(|state| state.role);
        driver.require(role == Some(Role::Follower), Rule::TitleKept, || {
            format!("node {leader} came back from its stall as {role:?}")
        });
    }
    Ok(())
}
