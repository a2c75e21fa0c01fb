//! The leader is cut off while clients reach both sides: only one side may acknowledge writes.

use super::{Scenario, default_workload, five_nodes, three_nodes};
use crate::driver::{ScenarioDriver, WaitTimeout};

pub(super) const ISOLATE_THE_LEADER: Scenario = Scenario {
    name: "isolate-the-leader",
    summary: "the leader is cut off from its followers while clients write on both sides, then the network heals",
    spec: three_nodes,
    workload: default_workload,
    script: isolate_the_leader,
};

pub(super) const SPLIT_BRAIN: Scenario = Scenario {
    name: "split-brain",
    summary: "a cluster of five is partitioned repeatedly, with the leader always in the minority",
    spec: five_nodes,
    workload: default_workload,
    script: split_brain,
};

fn isolate_the_leader(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for _round in 0..3 {
        let leader = driver.begin()?;
        let cut = driver.partition(&[leader]);
        driver.run_ms(500);
        driver.wait_for_writes(10)?;
        driver.run_ms(1_500);
        driver.end(cut);
        driver.wait_for_writes(10)?;
    }
    Ok(())
}

fn split_brain(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for _round in 0..4 {
        let leader = driver.begin()?;
        let companion = driver.other_node(leader);
        let cut = driver.partition(&[leader, companion]);
        driver.wait_for_writes(10)?;
        let ms = driver.rng().between(500..=3_000);
        driver.run_ms(ms);
        driver.end(cut);
        driver.run_ms(500);
    }
    Ok(())
}
