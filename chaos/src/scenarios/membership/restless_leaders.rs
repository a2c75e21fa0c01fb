//! The leader changes more often than the time after which a voter is considered dead.
//!
//! A voter that returns in time keeps its vote, however long its absences are in total. A voter
//! that stays away is removed after the same time as with a single leader. There are four voters,
//! so one can be removed without a replacement.

use mainstay_world::Rng;

use super::{
    come_and_go::require_stays_removed,
    dead_voter::{DEAD_AFTER_MS, few_calls},
    voters,
};
use crate::{
    checkers::Rule,
    cluster::ClusterSpec,
    driver::{ScenarioDriver, WaitTimeout},
    scenarios::{
        Scenario,
        disturbances::{stop, transfer},
    },
};

pub(in crate::scenarios) const RESTLESS_LEADERS: Scenario = Scenario {
    name: "restless-leaders",
    summary: "one of four voters is absent repeatedly, then for good, while leadership moves every few seconds",
    spec,
    workload: few_calls,
    script,
};

/// The number of absences and the duration of each. In total they exceed the time after which a
/// voter is considered dead.
const ABSENCES: u64 = 2;
const ABSENCE_MS: u64 = 82_500;

/// The duration of its presence between them.
const BACK_MS: u64 = 20_000;

/// The tolerance for periods without a leader or without a quorum.
const LATE_MS: u64 = 45_000;

fn spec(_rng: &mut Rng) -> ClusterSpec {
    ClusterSpec { nodes: 4, dead_after_ms: Some(DEAD_AFTER_MS), ..ClusterSpec::default() }
}

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    let node = driver.random_node();
    let Some(id) = driver.identity(node) else { return Ok(()) };
    for _absence in 0..ABSENCES {
        driver.kill_process(node);
        lead_in_turn(driver, node, ABSENCE_MS, |_driver| false)?;
        keeps_its_vote(driver, node, id, "comes back in time");
        driver.restart(node);
        driver.run_ms(BACK_MS);
    }
    driver.wait_for_writes(1)?;
    driver.kill_process(node);
    lead_in_turn(driver, node, DEAD_AFTER_MS - 10_000, |_driver| false)?;
    keeps_its_vote(driver, node, id, "is not away for long enough");
    let is_gone = move |driver: &ScenarioDriver| !voters(driver).contains(&id);
    lead_in_turn(driver, node, LATE_MS, is_gone)?;
    driver.require(is_gone(driver), Rule::Liveness, || {
        format!(
            "node {node} is dead for {} ms, more failures would be tolerated without it, and it is \
             still a member",
            DEAD_AFTER_MS - 10_000 + LATE_MS
        )
    });
    driver.restart(node);
    require_stays_removed(driver, node, id)?;
    driver.wait_for_writes(10)
}

/// Changes the leader repeatedly for `ms` milliseconds, or until `ends` returns true.
fn lead_in_turn(
    driver: &mut ScenarioDriver,
    away: u32,
    ms: u64,
    ends: impl Fn(&ScenarioDriver) -> bool,
) -> Result<(), WaitTimeout> {
    let until_us = driver.now_us() + 1_000 * ms;
    while driver.now_us() < until_us && !driver.is_over() && !ends(driver) {
        let left_ms = (until_us - driver.now_us()) / 1_000;
        let pause_ms = driver.rng().between(5_000..=22_500);
        driver.run_ms(pause_ms.min(left_ms));
        let Some(leader) = driver.leader().filter(|_leader| pause_ms < left_ms) else { continue };
        match driver.rng().below(4) {
            0 => {
                stop(driver, leader, false);
                driver.restart(leader);
            }
            1 => {
                driver.kill_process(leader);
                driver.run_ms(500);
                driver.restart(leader);
            }
            _ => transfer(driver)?,
        }
        debug_assert_ne!(leader, away, "who is away does not lead");
    }
    Ok(())
}

fn keeps_its_vote(driver: &ScenarioDriver, node: u32, id: u64, why: &str) {
    driver.require(voters(driver).contains(&id), Rule::ToleranceKept, || {
        format!("node {node} {why}, and was let go")
    });
}
