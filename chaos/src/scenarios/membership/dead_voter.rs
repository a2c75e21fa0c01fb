//! A voter fails for good: it stays a member until there is a replacement, and is then removed by
//! the leader.

use mainstay_world::Rng;

use super::{come_and_go::require_stays_removed, other_running_node, voters, wait_for_vote};
use crate::{
    checkers::Rule,
    cluster::ClusterSpec,
    driver::{ScenarioDriver, WaitTimeout},
    scenarios::Scenario,
    workload::Workload,
};

pub(in crate::scenarios) const DEAD_VOTER: Scenario = Scenario {
    name: "dead-voter",
    summary: "a voter fails for good; the leader removes it once a replacement is a voter",
    spec,
    workload: few_calls,
    script,
};

/// The time without a response after which a voter is considered dead: a quarter of the default.
pub(super) const DEAD_AFTER_MS: u64 = 150_000;

/// The additional time within which the leader must have acted.
const ACTS_WITHIN_MS: u64 = 60_000;

fn spec(_rng: &mut Rng) -> ClusterSpec {
    ClusterSpec { spares: 1, dead_after_ms: Some(DEAD_AFTER_MS), ..ClusterSpec::default() }
}

pub(super) fn few_calls(_rng: &mut Rng) -> Workload {
    Workload {
        writers: 2,
        pause_ms: 200..=1_000,
        leases: 1,
        local_writers: 0,
        ..Workload::default()
    }
}

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let leader = driver.begin()?;
    let dead = if driver.rng().percent(30) { leader } else { driver.other_node(leader) };
    let id = driver.identity(dead);
    driver.kill_process(dead);
    driver.run_ms(DEAD_AFTER_MS + ACTS_WITHIN_MS);
    let stays = id.is_some_and(|id| voters(driver).contains(&id));
    driver.require(stays, Rule::ToleranceKept, || {
        format!("node {dead} is dead, nobody has taken its place, and it was let go")
    });

    let Some(node) = driver.spares().first().copied() else { return Ok(()) };
    let through = other_running_node(driver, dead);
    driver.start_to_join(node, through);
    wait_for_vote(driver, node)?;
    let let_go = driver.run_until(DEAD_AFTER_MS + ACTS_WITHIN_MS, |cluster| {
        let configurations = cluster.configurations();
        configurations
            .iter()
            .all(|configuration| id.is_none_or(|id| !configuration.members().contains(&id)))
    });
    driver.require(let_go, Rule::Liveness, || {
        format!("node {dead} is dead, node {node} has a vote, and node {dead} is still a member")
    });
    driver.restart(dead);
    if let Some(id) = id {
        require_stays_removed(driver, dead, id)?;
    }
    driver.wait_for_writes(10)
}
