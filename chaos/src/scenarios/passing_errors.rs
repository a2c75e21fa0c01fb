//! Disk calls fail with temporary errors, such as too few descriptors or too little memory: the
//! node must retry and continue.

use super::{Scenario, busy, three_nodes};
use crate::{
    checkers::Rule,
    driver::{ScenarioDriver, WaitTimeout},
    timeline::FaultKind,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "passing-errors",
    summary: "files cannot be opened for seconds, then writes and syncs fail temporarily; no storage may fail for good",
    spec: three_nodes,
    workload: |_rng| busy(800),
    script,
};

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for _round in 0..4 {
        let leader = driver.begin()?;
        let node = if driver.rng().percent(60) { leader } else { driver.other_node(leader) };
        let ms = driver.rng().between(500..=4_000);
        let refuses =
            driver.inject_disk_fault(node, FaultKind::PassingError, "no file is opened", |disk| {
                disk.refuses_files = true;
            });
        driver.run_ms(ms);
        goes_on(driver, node);
        driver.end(refuses);
        driver.run_ms(1_000);
        let failures = u32::try_from(driver.rng().between(1..=3)).unwrap_or(1);
        let detail = format!("the next {failures} writes or syncs");
        let fails = driver.inject_disk_fault(node, FaultKind::PassingError, &detail, move |disk| {
            disk.transient_failures = failures;
        });
        driver.run_ms(1_500);
        goes_on(driver, node);
        driver.end(fails);
        driver.wait_for_writes(10)?;
    }
    Ok(())
}

fn goes_on(driver: &ScenarioDriver, node: u32) {
    let ended = driver.ended(node);
    driver.require(
        ended.is_none() && !driver.storage_failed(node),
        Rule::PassingErrorPasses,
        || {
            let what = ended.unwrap_or_else(|| "its storage gave up".to_owned());
            format!("calls of the disk of node {node} failed for a reason that passes: {what}")
        },
    );
}
