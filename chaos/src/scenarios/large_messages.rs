//! Links that lose large messages, where only a follower's client sends one, so that the log never
//! stalls.

use mainstay_client::{Client, DeleteRequest};
use mainstay_tools::scenario::Fault;

use super::{Scenario, default_workload, three_nodes};
use crate::{
    checkers::Rule,
    driver::{ScenarioDriver, WaitTimeout},
    workload::Workload,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "wrong-mtu-at-followers",
    summary: "links lose large messages, and only a write that a follower forwards shows it",
    spec: three_nodes,
    workload: |rng| Workload {
        writers: 1,
        pause_ms: 300..=700,
        leases: 0,
        local_writers: 0,
        ..default_workload(rng)
    },
    script: play,
};

const PACKET_BYTES: i64 = 1_400;

/// The time from a large write until every verdict shows the fault, or another node leads.
const NOTICED_MS: u64 = 5_000;

/// Longer than a new leader stays, so that a needless second leader change would show.
const OBSERVED_MS: u64 = 12_000;

fn play(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    driver.run_ms(2_000);
    at_the_leader(driver)?;
    let leader = driver.wait_for_leader()?;
    let follower = driver.other_node(leader);
    without_a_better_leader(driver, &[follower], follower)?;
    without_a_better_leader(driver, &[0, 1, 2], follower)
}

/// The leader's links have the fault, so it has to give way.
fn at_the_leader(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let leader = driver.wait_for_leader()?;
    let follower = driver.other_node(leader);
    let fault = driver.inject_by(Fault::DropLarge, &[leader], PACKET_BYTES..=PACKET_BYTES);
    write_large(driver, follower);
    let has_succeeded = write_large(driver, follower);
    driver.require(has_succeeded, Rule::TimelyService, || {
        format!("a large write through node {follower} still fails after {NOTICED_MS} ms")
    });
    driver.end(fault);
    driver.run_ms(OBSERVED_MS);
    Ok(())
}

/// The `faulty` nodes have to say so for as long as the fault lasts, and the leader has to stay.
fn without_a_better_leader(
    driver: &mut ScenarioDriver,
    faulty: &[u32],
    follower: u32,
) -> Result<(), WaitTimeout> {
    let leadership = driver.leadership()?;
    let fault = driver.inject_by(Fault::DropLarge, faulty, PACKET_BYTES..=PACKET_BYTES);
    write_large(driver, follower);
    let noticed_us = driver.now_us();
    driver.run_ms(OBSERVED_MS);
    let verdicts = driver.record().lock().verdicts.clone();
    for verdict in verdicts.iter().filter(|verdict| verdict.at_us >= noticed_us) {
        let is_wrongly_ready = verdict.is_ready && faulty.contains(&verdict.node);
        driver.require(
            !is_wrongly_ready && !verdict.is_headline_healthy,
            Rule::FailureIsReported,
            || format!("large writes fail at the nodes {faulty:?}, and a verdict is {verdict:?}"),
        );
    }
    driver.require_same_leader(leadership, "no other voter had better links");
    driver.end(fault);
    driver.run_ms(NOTICED_MS);
    Ok(())
}

/// Sends a write that fills more than a packet, and returns after [`NOTICED_MS`] whether it has
/// succeeded. It deletes a key that does not exist, so the history need not know of it.
fn write_large(driver: &mut ScenarioDriver, node: u32) -> bool {
    let request = DeleteRequest::new("x".repeat(2_000));
    let write = driver.call(node, async |client: Client| client.delete(request).await.is_ok());
    driver.run_ms(NOTICED_MS);
    write.take() == Some(true)
}
