//! Only the links of the leader are slow: the followers accept it, but their responses to its
//! heartbeats arrive too late to count. Responses to entries do count, so the leader keeps its
//! quorum while there are writes. In an idle cluster it loses the quorum, and must transfer the
//! leadership to a node with fast links.

use mainstay_consensus::ElectionCause;
use mainstay_world::Rng;

use super::{Scenario, default_workload, three_nodes};
use crate::{
    checkers::Rule,
    driver::{ScenarioDriver, WaitTimeout},
    workload::Workload,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "slow-leader-links",
    summary: "only the leader's links are slow, by 40 ms; it must hand over and report the reason",
    spec: three_nodes,
    workload: quiet,
    script,
};

/// Time for a pause between writes of twice the leader lease, and for a transfer over the slow
/// links.
const MOVED_WITHIN_MS: u64 = 6_000;

fn quiet(rng: &mut Rng) -> Workload {
    Workload {
        workers: 5,
        think_ms: 1_000..=3_000,
        holders: 0,
        pinned_clients: 0,
        ..default_workload(rng)
    }
}

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let leader = driver.begin()?;
    driver.run_ms(2_000);
    let slow = driver.slow_links(&[leader], 40);
    let moved = driver
        .run_until(MOVED_WITHIN_MS, |cluster| cluster.leader().is_some_and(|next| next != leader));
    driver.require(moved, Rule::TitleKept, || {
        format!("node {leader} cannot write over its slow links and still leads after {MOVED_WITHIN_MS} ms")
    });
    driver.wait_for_writes(10)?;
    driver.run_ms(4_000);
    let leadership = driver.leadership()?;
    let cause = driver.newest_election(leadership.leader).map(|election| election.cause);
    driver.require(
        leadership.leader != leader && matches!(cause, Some(ElectionCause::NoQuorum { .. })),
        Rule::TitleKept,
        || format!("node {leader} had slow links; node {} leads, {cause:?}", leadership.leader),
    );
    driver.end(slow);
    driver.wait_for_writes(10)
}
