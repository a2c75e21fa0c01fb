//! Only the leader's disk is full: a node with free space becomes the leader, with hardly any
//! effect on clients.

use mainstay_consensus::ElectionCause;
use mainstay_scenario::Fault;
use mainstay_world::Rng;

use super::{Scenario, default_workload, three_nodes};
use crate::{
    checkers::Rule,
    driver::{ScenarioDriver, WaitTimeout},
    workload::Workload,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "full-leader",
    summary: "only the leader's disk is full; another node must lead, and leases must survive",
    spec: three_nodes,
    workload: busy,
    script,
};

/// The time limit for a node with free space to become the leader.
const MOVED_WITHIN_MS: u64 = 2_000;

fn busy(rng: &mut Rng) -> Workload {
    Workload { pause_ms: 5..=30, value_bytes: 800, ..default_workload(rng) }
}

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for round in 0..2 {
        if round > 0 {
            // After it has replaced a leader in trouble, a leader does not transfer the leadership
            // again for a while.
            driver.run_ms(10_000);
        }
        let leader = driver.begin()?;
        driver.run_ms(3_500);
        let full = driver.inject(Fault::DiskFull, &[leader]);
        let moved = driver.run_until(MOVED_WITHIN_MS, |cluster| {
            cluster.leader().is_some_and(|next| next != leader)
        });
        driver.require(moved, Rule::TitleKept, || {
            format!("the disk of node {leader} is full for {MOVED_WITHIN_MS} ms and it still leads")
        });
        // Longer than the time to live of any lease, so that leases without a renewal in the
        // meantime would have ended.
        driver.run_ms(8_000);
        let leadership = driver.leadership()?;
        let cause = driver.newest_election(leadership.leader).map(|election| election.cause);
        driver.require(cause == Some(ElectionCause::DiskFull), Rule::TitleKept, || {
            format!("node {leader} handed over for want of room, and the cause is {cause:?}")
        });
        driver.end(full);
        driver.wait_for_agreement()?;
        driver.run_ms(4_000);
        driver.require_same_leader(leadership, "the old leader had room again");
    }
    driver.wait_for_writes(10)
}
