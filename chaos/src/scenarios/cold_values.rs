//! Nearly every read is of a cold value, while files are rewritten, nodes restart and join, and a
//! disk fails. The checkers of the clients' history find any wrong value.

use mainstay_tools::scenario::Fault;
use mainstay_world::Rng;

use super::{Scenario, membership::wait_for_vote};
use crate::{
    checkers::Rule,
    cluster::ClusterSpec,
    driver::{ScenarioDriver, WaitTimeout},
    simulated::disk::DiskDamage,
    timeline::FaultKind,
    workload::{Api, Workload},
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "cold-values",
    summary: "values are on disk, with compactions, a power loss, a joining node, failed calls and a lost value",
    spec,
    workload,
    script,
};

/// Longer than the interval of the scrub.
const FOUND_WITHIN_MS: u64 = 4_000;

fn spec(_rng: &mut Rng) -> ClusterSpec {
    ClusterSpec {
        spares: 1,
        log_bytes_min: 8 * 1024,
        has_cold_values: true,
        ..ClusterSpec::default()
    }
}

fn workload(_rng: &mut Rng) -> Workload {
    Workload {
        api: Api::Etcd,
        keys: 24,
        pause_ms: 15..=60,
        value_bytes: 300,
        watchers: 2,
        compactors: 1,
        history_readers: 1,
        ..Workload::default()
    }
}

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    let node = driver.random_node();
    driver.wait("cold value", 10_000, |driver| driver.newest_cold_value(node).is_some())?;
    let first = driver.newest_cold_value(node).map(|place| place.file).unwrap_or_default();
    driver.wait("removal of the first value file", 30_000, |driver| {
        driver.synced_files(node, &first).is_empty()
    })?;

    let ms = driver.rng().between(1..=1_000);
    driver.run_ms(ms);
    driver.cut_power(node);
    driver.restart(node);
    driver.wait("start of the node", 5_000, |driver| driver.newest_cold_value(node).is_some())?;

    let leader = driver.wait_for_leader()?;
    let joining = driver.spares()[0];
    driver.start_to_join(joining, leader);
    wait_for_vote(driver, joining)?;

    // A read is repeated, so errors that pass are no damage.
    let errors =
        driver.inject_disk_fault(node, FaultKind::Step(Fault::FailedRead), "two reads", |disk| {
            disk.failing_reads = 2;
        });
    driver.run_ms(1_000);
    driver.end(errors);
    let begun = driver.repairs(node).begun;
    driver
        .require(begun == 0, Rule::RepairNeeded, || format!("node {node} repairs a passing error"));

    lose_a_value(driver, node)?;
    driver.wait_for_writes(10)
}

/// Damages values until one is noticed before it is compacted, and waits for the repair.
fn lose_a_value(driver: &mut ScenarioDriver, node: u32) -> Result<(), WaitTimeout> {
    let damage = *driver.rng().pick(&DiskDamage::ALL);
    for _attempt in 0..8 {
        if let Some(place) = driver.newest_cold_value(node) {
            driver.damage_at(node, damage, &place);
        }
        if driver.run_until(FOUND_WITHIN_MS, |cluster| cluster.repairs(node).begun > 0) {
            break;
        }
    }
    driver.wait("repair of the value", 30_000, |driver| driver.repairs(node).done > 0)?;
    let kept = driver.synced_files(node, "damaged-");
    let is_kept = kept.iter().any(|(name, _content)| name.contains("values-"));
    driver.require(is_kept, Rule::RepairEnds, || format!("node {node} has kept no value file"));
    Ok(())
}
