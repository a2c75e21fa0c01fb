//! Leadership returns to the preferred zone, but neither against an operator nor again and again to
//! a node that keeps failing.

use mainstay_peer::message::ElectionCause;
use mainstay_world::Rng;

use super::{Scenario, warnings::light};
use crate::{
    checkers::Rule,
    cluster::ClusterSpec,
    driver::{ScenarioDriver, WaitTimeout},
    workload::{AdminOp, AdminOutcome},
};

pub(super) const PREFERRED_ZONE: Scenario = Scenario {
    name: "preferred-zone",
    summary: "leadership returns to the preferred zone, and stays away when an operator moves it",
    spec,
    workload: light,
    script: respect_the_operator,
};

pub(super) const RESTLESS_PREFERRED_NODE: Scenario = Scenario {
    name: "restless-preferred-node",
    summary: "the only voter of the preferred zone keeps failing; returns to it must become rare",
    spec,
    workload: light,
    script: bound_the_returns,
};

/// The only node of the preferred zone.
const PREFERRED: u32 = 0;

fn spec(_rng: &mut Rng) -> ClusterSpec {
    ClusterSpec { preferred_node: Some(PREFERRED), ..ClusterSpec::default() }
}

/// Restarts the preferred node; another one leads afterwards.
fn restart(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.kill_process(PREFERRED);
    driver.wait_for_leader()?;
    driver.restart(PREFERRED);
    Ok(())
}

fn returns_within(driver: &mut ScenarioDriver, ms: u64) -> bool {
    driver.run_until(ms, |cluster| cluster.leader() == Some(PREFERRED))
}

fn respect_the_operator(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    restart(driver)?;
    let has_returned = returns_within(driver, 50_000);
    driver.run_ms(2_000);
    let cause = driver.newest_election(PREFERRED).map(|election| election.cause);
    let is_explained = cause == Some(ElectionCause::PreferredZone);
    driver.require(has_returned && is_explained, Rule::ZonePreferred, || {
        format!("node {PREFERRED} is healthy and in the preferred zone; last election: {cause:?}")
    });
    let op = driver.send(AdminOp::Transfer { through: PREFERRED, to: None });
    let outcome = driver.wait_for_admin_op(op)?;
    // Longer than the pause after a return that did not last.
    let stays = matches!(outcome, AdminOutcome::Transferred(_)) && !returns_within(driver, 70_000);
    driver.require(stays, Rule::ZonePreferred, || {
        format!("an operator moved the leader out of the zone, and it is back; {outcome:?}")
    });
    driver.wait_for_writes(3)
}

fn bound_the_returns(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    for _restart in 0..3 {
        restart(driver)?;
        let has_returned = returns_within(driver, 15_000);
        driver.require(!has_returned, Rule::ZonePreferred, || {
            format!("node {PREFERRED} leads although it has just been restarted")
        });
    }
    // It fails whenever it leads. Without a growing pause, it would lead every 40 s.
    let end_us = driver.now_us() + 160_000_000;
    let mut returns = 0;
    while !driver.is_over() && driver.now_us() < end_us {
        if returns_within(driver, 1_000) {
            returns += 1;
            driver.run_ms(1_000);
            restart(driver)?;
        }
    }
    driver.note(format!("leadership returned {returns} times"));
    driver.require(returns == 2, Rule::ZonePreferred, || {
        format!("leadership returned {returns} times; pauses of 60 and 120 s allow two returns")
    });
    driver.wait_for_writes(3)
}
