//! Removals of members: a dry run changes nothing, a forced removal may reduce the number of
//! failures tolerated, and even a forced one must not leave the cluster without a quorum.

use std::collections::BTreeSet;

use mainstay_tools::scenario::Fault;

use super::{come_and_go::require_stays_removed, send_and_check, voters};
use crate::{
    checkers::Rule,
    driver::{ScenarioDriver, WaitTimeout},
    scenarios::{Scenario, default_workload, three_nodes},
    workload::{AdminOp, AdminOutcome},
};

pub(in crate::scenarios) const MEMBERS_BY_FORCE: Scenario = Scenario {
    name: "members-by-force",
    summary: "members are removed with a dry run, without and with force, with all nodes healthy and with one cut off",
    spec: three_nodes,
    workload: default_workload,
    script,
};

/// Long enough for all nodes to detect that a node is cut off.
const NOTICED_MS: u64 = 3_000;

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    // All nodes must have received a response from all others.
    driver.run_ms(NOTICED_MS);
    dry_run_removals(driver)?;

    let leader = driver.wait_for_leader()?;
    let cut_off = driver.other_node(leader);
    let cut = driver.inject(Fault::Partition, &[cut_off]);
    driver.run_ms(NOTICED_MS);
    if let Some(well) =
        driver.nodes().find(|node| *node != cut_off && Some(*node) != driver.leader())
    {
        // Without this voter, the cluster would consist of one working node and one that is cut
        // off.
        remove(driver, well, true, false)?;
    }
    driver.wait_for_writes(5)?;
    driver.end(cut);
    driver.run_ms(NOTICED_MS);

    let victim = driver.random_node();
    remove(driver, victim, false, false)?;
    let id = driver.identity(victim);
    remove(driver, victim, true, true)?;
    if let Some(id) = id {
        require_stays_removed(driver, victim, id)?;
    }
    driver.wait_for_writes(10)
}

/// Requests a dry run for every removal and requires that the members stay unchanged.
fn dry_run_removals(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let before = voters(driver);
    for node in driver.nodes() {
        let Some(id) = driver.identity(node) else { continue };
        let through = driver.random_node();
        let force = driver.rng().percent(50);
        let op = driver.send(AdminOp::DryRunRemoval { through, id, force });
        let outcome = driver.wait_for_admin_op(op)?;
        driver.note(format!("what removing node {node} would do, by force {force}: {outcome:?}"));
        let is_expected = match &outcome {
            AdminOutcome::Members { .. } => force,
            AdminOutcome::Refused { .. } => !force,
            _ => false,
        };
        driver.require(is_expected, Rule::ChangeTruth, || {
            format!("to remove one of three, by force {force}, was rehearsed as {outcome:?}")
        });
    }
    driver.run_ms(1_000);
    require_voters(driver, &before, "removals were rehearsed");
    Ok(())
}

/// Requests the removal of a member, and requires that it is executed if `should_go` and refused
/// otherwise.
fn remove(
    driver: &mut ScenarioDriver,
    node: u32,
    force: bool,
    should_go: bool,
) -> Result<(), WaitTimeout> {
    let before = voters(driver);
    let Some(id) = driver.identity(node) else { return Ok(()) };
    let through = super::other_running_node(driver, node);
    let outcome = send_and_check(driver, AdminOp::RemoveMember { through, id, force })?;
    let goes = matches!(outcome, AdminOutcome::Members { .. });
    driver.require(goes == should_go, Rule::ChangeTruth, || {
        format!("node {node} should go: {should_go}, by force {force}, and it was {outcome:?}")
    });
    if !should_go {
        require_voters(driver, &before, "a removal was refused");
    }
    Ok(())
}

fn require_voters(driver: &ScenarioDriver, before: &BTreeSet<u64>, why: &str) {
    let now = voters(driver);
    driver.require(now == *before, Rule::ChangeTruth, || {
        format!("{why}, and the voters went from {before:x?} to {now:x?}")
    });
}
