//! No requests, and the probe of the disks is off: nothing is written, the leader stays in office,
//! and its crash is still followed by an election.

use super::Scenario;
use crate::{
    checkers::Rule,
    cluster::ClusterSpec,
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

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    driver.control().stop();
    driver.run_ms(5_000);
    let leadership = driver.leadership()?;
    let before = syncs(driver);
    driver.run_ms(60_000);
    let after = syncs(driver);
    driver.require(before == after, Rule::IdleWritesNothing, || {
        format!("in an idle minute the syncs of the nodes went from {before:?} to {after:?}")
    });
    driver.require_same_leader(leadership, "the cluster is idle");

    let old = leadership.leader;
    driver.kill_process(old);
    let is_replaced =
        driver.run_until(FAILOVER_MS, |cluster| cluster.leader().is_some_and(|new| new != old));
    driver.require(is_replaced, Rule::RecoveryTime, || {
        format!("{FAILOVER_MS} ms after the crash of an idle leader there is no other")
    });
    Ok(())
}

fn syncs(driver: &ScenarioDriver) -> Vec<u64> {
    driver.nodes().map(|node| driver.disk_counters(node).syncs).collect()
}
