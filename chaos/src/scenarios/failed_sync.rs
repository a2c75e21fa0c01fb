//! A sync fails, the process restarts and can read the unsynced data, and then the power is lost.

use mainstay_world::Rng;

use super::{Scenario, default_workload, three_nodes};
use crate::{
    driver::{ScenarioDriver, WaitTimeout},
    timeline::FaultKind,
    workload::Workload,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "failed-sync-then-power-loss",
    summary: "a sync fails, the process restarts and reads data that is not on disk, then power is lost",
    spec: three_nodes,
    workload: busy,
    script,
};

fn busy(rng: &mut Rng) -> Workload {
    Workload { think_ms: 5..=40, ..default_workload(rng) }
}

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    for _round in 0..3 {
        // The fault affects a majority, so that entries that are wrongly considered persisted can
        // be acknowledged.
        let leader = driver.wait_for_leader()?;
        let other = driver.other_node(leader);
        let faults = [leader, other].map(|node| {
            driver.inject_disk_fault(node, FaultKind::FailedSync, "the next sync", |disk| {
                disk.failing_syncs = 1;
            })
        });
        driver.run_ms(300);
        for (fault, node) in faults.into_iter().zip([leader, other]) {
            driver.kill_process(node);
            driver.end(fault);
            driver.restart(node);
        }
        let ms = driver.rng().between(20..=800);
        driver.run_ms(ms);
        driver.cut_all_power();
        for node in driver.nodes() {
            driver.restart(node);
        }
        driver.wait_for_writes(5)?;
    }
    Ok(())
}
