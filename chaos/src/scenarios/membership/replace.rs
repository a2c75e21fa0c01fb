//! A node whose disk was lost is replaced by a new node, with one command and one joint change.

use super::{other_running_node, require_change_to_end, voters, wait_for_vote};
use crate::{
    checkers::Rule,
    driver::{ScenarioDriver, WaitTimeout},
    scenarios::{Scenario, default_workload, disturbances::inject_random_fault, three_nodes},
};

pub(in crate::scenarios) const REPLACE_A_LOST_DISK: Scenario = Scenario {
    name: "replace-a-lost-disk",
    summary: "nodes lose their disks one after the other and are replaced by new ones",
    spec: three_nodes,
    workload: default_workload,
    script,
};

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for round in 0..4 {
        let leader = driver.begin()?;
        // Every second time the leader is replaced.
        let victim = if round % 2 == 0 { leader } else { driver.other_node(leader) };
        let before = voters(driver);
        let old = driver.identity(victim);
        if !driver.destroy_disk(victim) {
            continue;
        }
        let ms = driver.rng().between(1..=3_000);
        driver.run_ms(ms);
        let through = other_running_node(driver, victim);
        driver.start_to_join(victim, through);
        if driver.rng().percent(30) {
            // The new node loses its disk, too, before it is a voter.
            let ms = driver.rng().between(100..=12_000);
            driver.run_ms(ms);
            if driver.destroy_disk(victim) {
                let through = other_running_node(driver, victim);
                driver.start_to_join(victim, through);
            }
        }
        if driver.rng().percent(60) {
            // With one of three disks lost, no further failure is tolerated, so this one stops the
            // writes.
            let other = other_running_node(driver, victim);
            let fault = inject_random_fault(driver, other);
            let ms = driver.rng().between(100..=4_000);
            driver.run_ms(ms);
            if let Some(fault) = fault {
                driver.end(fault);
            }
            driver.restart(other);
        }
        wait_for_vote(driver, victim)?;
        require_change_to_end(driver);
        let (now, new) = (voters(driver), driver.identity(victim));
        let is_replaced = now.len() == before.len()
            && old.is_none_or(|old| !now.contains(&old))
            && new.is_some_and(|new| now.contains(&new) && !before.contains(&new));
        driver.require(is_replaced, Rule::ChangeTruth, || {
            format!(
                "node {victim} lost its disk and came back: {old:x?} was to be replaced by \
                 {new:x?}, and the voters went from {before:x?} to {now:x?}"
            )
        });
        driver.wait_for_writes(5)?;
    }
    Ok(())
}
