//! Links make a living leader look dead, or look worse than it is. It must stay in office for as long
//! as a majority reaches it.

use mainstay_client::ElectionCause;
use mainstay_tools::scenario::Fault;

use super::{Scenario, default_workload};
use crate::{
    checkers::Rule,
    cluster::ClusterSpec,
    driver::{ScenarioDriver, WaitTimeout},
};

pub(super) const FIREWALL: Scenario = Scenario {
    name: "rejecting-firewall",
    summary: "a firewall resets and refuses the connections of a living leader, on one link and then on all",
    spec: three_or_five_nodes,
    workload: default_workload,
    script: firewall,
};

pub(super) const LOSSY_FOLLOWER: Scenario = Scenario {
    name: "lossy-follower",
    summary: "the links of one follower stall as under heavy packet loss, at times for seconds; the leader must stay",
    spec: three_or_five_nodes,
    workload: default_workload,
    script: lossy_follower,
};

/// Longer than the leader lease, and too short for the leader to give way to a voter that hears more.
const OUTAGE_MS: u64 = 700;

fn three_or_five_nodes(rng: &mut mainstay_world::Rng) -> ClusterSpec {
    ClusterSpec { nodes: *rng.pick(&[3, 5]), ..ClusterSpec::default() }
}

/// Waits for a calm cluster, and returns its followers.
fn begin(driver: &mut ScenarioDriver) -> Result<Vec<u32>, WaitTimeout> {
    driver.begin()?;
    driver.run_ms(3_500);
    let leader = driver.wait_for_leader()?;
    Ok(driver.nodes().filter(|node| *node != leader).collect())
}

fn firewall(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let followers = begin(driver)?;
    let leadership = driver.leadership()?;
    let leader = leadership.leader;
    for others in [&followers[..1]; 8].into_iter().chain([&followers[..]]) {
        let reset = driver.inject_between(Fault::ResetConnections, &[leader], others);
        driver.end(reset);
        driver.run_ms(1_000);
    }
    driver.require_same_leader(leadership, "its connections were reset");
    // Without writes, a follower that has been cut off has a log with which it could win.
    let rest = driver.rest_clients();
    driver.run_ms(1_000);
    for follower in followers.iter().chain(&followers[..1]) {
        let rejection = driver.inject_between(Fault::Reject, &[leader], &[*follower]);
        driver.run_ms(OUTAGE_MS);
        driver.end(rejection);
        driver.run_ms(2_000);
    }
    driver.end(rest);
    driver.require_same_leader(leadership, "a firewall rejected one follower at a time");
    driver.run_ms(3_500);
    let rejection = driver.inject(Fault::Reject, &[leader]);
    driver.run_ms(2_000);
    driver.require_election_cause(leader, ElectionCause::Crash, Rule::TitleKept)?;
    let leadership = driver.leadership()?;
    driver.end(rejection);
    driver.wait_for_writes(10)?;
    driver.run_ms(2_000);
    driver.require_same_leader(leadership, "the old leader came back");
    Ok(())
}

/// TCP sends a lost packet again, so loss shows as stalls. The fault `packet-loss` has no
/// retransmission, and would look like a cut link.
fn lossy_follower(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let followers = begin(driver)?;
    let (leadership, lossy) = (driver.leadership()?, followers[0]);
    // The others share a disk that stalls briefly, so only the lossy follower could take over.
    let others: Vec<u32> = driver.nodes().filter(|node| *node != lossy).collect();
    stall(driver, lossy, &others);
    driver.run_ms(500);
    let disk_stall = driver.inject(Fault::DiskStall, &others);
    driver.run_ms(1_500);
    driver.end(disk_stall);
    driver.run_ms(4_000);
    driver.require_same_leader(leadership, "its disk stalled briefly beside a lossy follower");
    for round in 0..8 {
        // Either end's links may be the ones on which the loss shows first.
        let others = if round % 2 == 0 { &followers[1..] } else { &[leadership.leader][..] };
        stall(driver, lossy, others);
        driver.run_ms(100);
        let silence = driver.inject_between(Fault::Hold, &[lossy], &[leadership.leader]);
        for _second in 0..driver.rng().between(2..=6) {
            driver.run_ms(550);
            stall(driver, lossy, if round % 2 == 0 { others } else { &[] });
        }
        driver.end(silence);
        driver.run_ms(4_000);
    }
    driver.require_same_leader(leadership, "a follower lost packets");
    driver.wait_for_writes(10)
}

/// Holds up the links from `node` to `others` for about two retransmissions.
fn stall(driver: &mut ScenarioDriver, node: u32, others: &[u32]) {
    let hold = driver.inject_between(Fault::Hold, &[node], others);
    driver.run_ms(450);
    driver.end(hold);
}
