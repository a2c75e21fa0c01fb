//! Adds, removes and replaces random nodes while one of them has a fault.

use mainstay_client::MemberChangeKind;
use mainstay_tools::scenario::Fault;
use mainstay_world::Rng;

use super::{has_vote, other_running_node, restart_ended_nodes, send_and_check, settle, voters};
use crate::{
    checkers::Rule,
    cluster::ClusterSpec,
    driver::{ScenarioDriver, WaitTimeout},
    scenarios::{Scenario, default_workload, disturbances::inject_random_fault},
    workload::{AdminOp, AdminOutcome},
};

pub(in crate::scenarios) const MEMBERS_COME_AND_GO: Scenario = Scenario {
    name: "members-come-and-go",
    summary: "members are added, removed and replaced during partitions, crashes and restarts",
    spec,
    workload: default_workload,
    script,
};

/// The number of changes to try.
const ROUNDS: u64 = 8;

/// The maximum number of voters.
const VOTERS_MAX: usize = 5;

fn spec(rng: &mut Rng) -> ClusterSpec {
    let log_bytes_min = *rng.pick(&[16 * 1024, 64 * 1024 * 1024]);
    ClusterSpec { spares: 3, log_bytes_min, ..ClusterSpec::default() }
}

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    for _round in 0..ROUNDS {
        if driver.is_over() {
            break;
        }
        let node = driver.random_node();
        let fault = if driver.rng().percent(60) { inject_random_fault(driver, node) } else { None };
        change(driver)?;
        let ms = driver.rng().between(200..=8_000);
        driver.run_ms(ms);
        if let Some(fault) = fault {
            driver.end(fault);
        }
        restart_ended_nodes(driver);
        for node in driver.nodes() {
            driver.restart(node);
        }
        driver.wait_for_writes(1)?;
        let ms = driver.rng().between(1_000..=14_000);
        driver.run_ms(ms);
    }
    settle(driver)
}

/// Requests a random change of members, which may be refused.
pub(in crate::scenarios) fn change(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let spares = driver.spares();
    let room = driver.nodes().count() < VOTERS_MAX;
    match driver.rng().below(10) {
        0..4 if room && !spares.is_empty() => {
            let node = *driver.rng().pick(&spares);
            let through = other_running_node(driver, node);
            driver.note(format!("node {node} joins through node {through}"));
            driver.start_to_join(node, through);
        }
        0..7 => remove(driver)?,
        7 | 8 => replace(driver),
        _ => promote(driver)?,
    }
    Ok(())
}

/// Removes a random node: while it is running, after an orderly stop, or while it is cut off.
fn remove(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let node = driver.random_node();
    let Some(id) = driver.identity(node) else { return Ok(()) };
    // Two voters tolerate no failure, and with a single voter each of its faults stops all writes.
    if voters(driver).len() <= 3 && driver.rng().percent(70) {
        return Ok(());
    }
    let mut stops = false;
    let cut = match driver.rng().below(4) {
        0 => {
            stops = true;
            driver.request_stop(node);
            driver.run_until(35_000, |cluster| cluster.ended(node).is_some());
            None
        }
        1 => {
            let cut = driver.inject(Fault::Partition, &[node]);
            // Long enough for all nodes to detect it.
            driver.run_ms(2_000);
            Some(cut)
        }
        _ => None,
    };
    let through = other_running_node(driver, node);
    let outcome = send_and_check(driver, AdminOp::RemoveMember { through, id, force: false })?;
    let removed = matches!(&outcome, AdminOutcome::Members { change, .. } if change == MemberChangeKind::Removed.as_str());
    if let Some(cut) = cut {
        driver.end(cut);
    }
    if removed {
        require_stays_removed(driver, node, id)?;
    } else if stops {
        driver.kill(node);
        driver.restart(node);
    }
    Ok(())
}

/// Checks that a removed node cannot be added again with its old id, ends by itself, and does not
/// get its vote back after a restart.
pub(super) fn require_stays_removed(
    driver: &mut ScenarioDriver,
    node: u32,
    id: u64,
) -> Result<(), WaitTimeout> {
    if driver.ended(node).is_none() {
        let through = other_running_node(driver, node);
        let outcome = send_and_check(driver, AdminOp::AddMember { through, node })?;
        let is_back = matches!(outcome, AdminOutcome::Members { .. });
        driver.require(!is_back, Rule::IdentityReused, || {
            format!("node {node} was removed, and is added again under its id: {outcome:?}")
        });
        let ended = driver
            .run_until(super::REMOVED_ENDS_WITHIN_MS, |cluster| cluster.ended(node).is_some());
        let can_be_told = driver.is_up(node) && !driver.has_fault(node);
        driver.require(ended || !can_be_told, Rule::ChangeTruth, || {
            format!(
                "node {node} was removed and runs on after {} ms",
                super::REMOVED_ENDS_WITHIN_MS
            )
        });
    }
    if driver.rng().percent(50) {
        driver.kill(node);
        driver.restart(node);
        driver.run_ms(3_000);
        let is_voter = voters(driver).contains(&id);
        driver.require(!is_voter, Rule::IdentityReused, || {
            format!("node {node} was removed, and its old id has a vote again")
        });
    }
    driver.retire(node);
    Ok(())
}

/// Replaces a node whose disk is lost, provided that a majority of disks remains.
fn replace(driver: &mut ScenarioDriver) {
    let node = driver.random_node();
    if !driver.destroy_disk(node) {
        return;
    }
    let ms = driver.rng().between(50..=4_000);
    driver.run_ms(ms);
    let through = other_running_node(driver, node);
    driver.start_to_join(node, through);
}

/// Promotes a learner manually, possibly earlier than the leader would.
fn promote(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let learners: Vec<_> = driver.nodes().filter(|node| !has_vote(driver, *node)).collect();
    let Some(id) = learners.first().and_then(|node| driver.identity(*node)) else { return Ok(()) };
    let through = driver.random_node();
    send_and_check(driver, AdminOp::PromoteMember { through, id })?;
    Ok(())
}
