//! No requests, and the probe of the disks is off: nothing is written, little is sent, and the
//! leader stays in office. A lone write still reaches every node at once, and a crash of the leader
//! is followed by an election.

use mainstay_client::Client;

use super::Scenario;
use crate::{
    checkers::Rule,
    cluster::{Cluster, ClusterSpec},
    driver::{ScenarioDriver, WaitTimeout},
    workload::Workload,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "idle",
    summary: "no requests for a minute, without the probe of the disks; nothing may be written",
    spec: |_rng| ClusterSpec { has_disk_probe: false, ..ClusterSpec::default() },
    // The end of a lease would be a change.
    workload: |_rng| Workload { leases: 0, local_writers: 0, ..Workload::default() },
    script,
};

/// The leader lease of 300 ms, the delay of the second in rank, and some round trips and syncs.
const FAILOVER_MS: u64 = 450;

/// In each second the leader makes 20 calls to each follower, and a follower 10 to the leader and 5
/// to the other: 140 messages with the responses. The rest is for reports and checks of health.
const MESSAGES_PER_SECOND_MAX: u64 = 150;

/// A few one-way trips; a follower that learns of a commit by a heartbeat takes up to 50 ms.
const APPLIED_EVERYWHERE_MS: u64 = 8;

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    driver.control().stop();
    driver.run_ms(5_000);
    let leadership = driver.leadership()?;
    let (before, sent_before) = (syncs(driver), driver.messages());
    driver.run_ms(60_000);
    let after = syncs(driver);
    driver.require(before == after, Rule::IdleWritesNothing, || {
        format!("in an idle minute the syncs of the nodes went from {before:?} to {after:?}")
    });
    let per_second = (driver.messages() - sent_before) / 60;
    driver.require(per_second <= MESSAGES_PER_SECOND_MAX, Rule::IdleSendsLittle, || {
        format!("an idle cluster sent {per_second} messages a second")
    });
    driver.require_same_leader(leadership, "the cluster is idle");

    for _write in 0..5 {
        write_once(driver, leadership.leader)?;
        driver.run_ms(113);
    }

    let old = leadership.leader;
    driver.kill_process(old);
    let is_replaced =
        driver.run_until(FAILOVER_MS, |cluster| cluster.leader().is_some_and(|new| new != old));
    driver.require(is_replaced, Rule::RecoveryTime, || {
        format!("{FAILOVER_MS} ms after the crash of an idle leader there is no other")
    });
    Ok(())
}

/// Requires that the followers apply a lone write right after the leader.
fn write_once(driver: &mut ScenarioDriver, leader: u32) -> Result<(), WaitTimeout> {
    let applied = |cluster: &Cluster, node| cluster.state(node).and_then(|state| state.applied);
    let before = applied(driver, leader);
    driver.call(leader, async |client: Client| client.open_session().await.map(drop));
    driver.wait("a lone write", 1_000, |cluster| applied(cluster, leader) > before)?;
    let is_everywhere = driver.run_until(APPLIED_EVERYWHERE_MS, |cluster| {
        cluster.nodes().all(|node| applied(cluster, node) > before)
    });
    driver.require(is_everywhere, Rule::RecoveryTime, || {
        format!(
            "a follower has not applied a lone write {APPLIED_EVERYWHERE_MS} ms after the leader"
        )
    });
    Ok(())
}

fn syncs(driver: &ScenarioDriver) -> Vec<u64> {
    driver.nodes().map(|node| driver.disk_counters(node).syncs).collect()
}
