//! Members are added and removed through the public API while clients write.
//!
//! The checkers verify the rules of membership changes: elections follow the configuration in the
//! log, voters change through joint configurations, one change at a time, no id is reused, no
//! lagging node is promoted, and no change reduces the number of failures tolerated. The scenarios
//! perform the operations and check that the responses are correct.

mod by_force;
mod come_and_go;
mod dead_voter;
mod interrupted;
mod join_under_load;
mod replace;
mod reservations;
mod restless_leaders;

use std::collections::BTreeSet;

pub(super) use self::{
    by_force::MEMBERS_BY_FORCE,
    come_and_go::{MEMBERS_COME_AND_GO, change},
    dead_voter::DEAD_VOTER,
    interrupted::CHANGE_INTERRUPTED,
    join_under_load::JOIN_UNDER_LOAD,
    replace::REPLACE_A_LOST_DISK,
    reservations::RESERVED_MEMBERS,
    restless_leaders::RESTLESS_LEADERS,
};
use mainstay_client::{ErrorCode, MemberChangeKind};

use crate::{
    checkers::Rule,
    driver::{ScenarioDriver, WaitTimeout},
    workload::{AdminOp, AdminOutcome},
};

/// The time limit for a new node to become a voter. A learner must keep up for ten seconds. A
/// joining node retries for sixty seconds, and may have been given the URL of a member that was
/// about to be removed.
const VOTE_WITHIN_MS: u64 = 120_000;

/// The time limit for a new leader to complete or undo an interrupted change.
const CHANGE_ENDS_WITHIN_MS: u64 = 15_000;

/// The time limit for a removed node to end, provided that it can be reached.
const REMOVED_ENDS_WITHIN_MS: u64 = 20_000;

/// The voters in the newest committed configuration; empty before the first one.
pub(super) fn voters(driver: &ScenarioDriver) -> BTreeSet<u64> {
    let configurations = driver.configurations();
    let committed = configurations.first();
    committed
        .map(|committed| committed.voters.iter().flatten().copied().collect())
        .unwrap_or_default()
}

/// Whether the node is a voter and no change is in progress.
pub(super) fn has_vote(driver: &ScenarioDriver, node: u32) -> bool {
    driver.identity(node).is_some_and(|id| voters(driver).contains(&id)) && !is_joint(driver)
}

/// Whether a joint configuration is in force.
pub(super) fn is_joint(driver: &ScenarioDriver) -> bool {
    driver.configurations().iter().any(|configuration| configuration.voters.len() > 1)
}

/// A random running node other than this one; this one if there is no other.
pub(super) fn other_running_node(driver: &mut ScenarioDriver, node: u32) -> u32 {
    let runs =
        |other: &u32| *other != node && driver.is_up(*other) && driver.ended(*other).is_none();
    let others: Vec<_> = driver.nodes().filter(runs).collect();
    if others.is_empty() { node } else { *driver.rng().pick(&others) }
}

/// Acts like a supervisor: restarts processes that ended by themselves. Removed nodes are not
/// restarted, and their hosts become available. Nodes that could not join get the URL of another
/// member, as an operator would do.
pub(super) fn restart_ended_nodes(driver: &mut ScenarioDriver) {
    for node in driver.nodes() {
        let Some(why) = driver.ended(node) else { continue };
        if driver.was_removed(node) {
            driver.retire(node);
            continue;
        }
        driver.kill(node);
        if why.contains("join") {
            let through = other_running_node(driver, node);
            driver.start_to_join(node, through);
        } else {
            driver.restart(node);
        }
    }
}

/// Sends a request that concerns members, and requires that the response is correct.
pub(super) fn send_and_check(
    driver: &mut ScenarioDriver,
    op: AdminOp,
) -> Result<AdminOutcome, WaitTimeout> {
    let sent = driver.send(op);
    let outcome = driver.wait_for_admin_op(sent)?;
    driver.note(format!("{op:?}: {outcome:?}"));
    let configurations = driver.configurations();
    let Some(committed) = configurations.first() else { return Ok(outcome) };
    let members = committed.members();
    let is_true = match &outcome {
        AdminOutcome::Members { change, id, replaces } => match change.as_str().into() {
            MemberChangeKind::Removed => !members.contains(id),
            MemberChangeKind::Promoted => committed.is_voter(*id),
            MemberChangeKind::Replaced => {
                committed.is_voter(*id) && replaces.is_none_or(|old| !members.contains(&old))
            }
            MemberChangeKind::Added | MemberChangeKind::Described => members.contains(id),
            _ => true,
        },
        AdminOutcome::Refused { code, .. } => match op {
            AdminOp::RemoveMember { id, .. } => {
                members.contains(&id)
                    || matches!(code.as_str().into(), ErrorCode::Removed | ErrorCode::UnknownMember)
            }
            _ => true,
        },
        _ => true,
    };
    driver.require(is_true, Rule::ChangeTruth, || {
        format!("{op:?} was answered with {outcome:?}, and the members are {committed:?}")
    });
    Ok(outcome)
}

/// Waits until the node is a voter, and restarts processes that end in the meantime.
pub(super) fn wait_for_vote(driver: &mut ScenarioDriver, node: u32) -> Result<(), WaitTimeout> {
    for _second in 0..VOTE_WITHIN_MS / 1_000 {
        if has_vote(driver, node) {
            return Ok(());
        }
        restart_ended_nodes(driver);
        driver.run_ms(1_000);
        if driver.is_over() {
            break;
        }
    }
    if has_vote(driver, node) {
        Ok(())
    } else {
        Err(WaitTimeout { what: "vote for a node that joins", ms: VOTE_WITHIN_MS })
    }
}

/// Requires that no change stays incomplete: the leader must complete or undo it.
pub(super) fn require_change_to_end(driver: &mut ScenarioDriver) {
    let ended = driver.run_until(CHANGE_ENDS_WITHIN_MS, |cluster| {
        let configurations = cluster.configurations();
        configurations.iter().all(|configuration| configuration.voters.len() == 1)
    });
    driver.require(ended, Rule::ChangeEnds, || {
        format!("a change of voters is half done after {CHANGE_ENDS_WITHIN_MS} ms without a fault")
    });
}

/// Ends all faults, and requires that the voters are exactly the nodes that the operator runs.
pub(super) fn settle(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.heal();
    require_change_to_end(driver);
    for node in driver.nodes() {
        if driver.nodes().any(|used| used == node) {
            wait_for_vote(driver, node)?;
        }
    }
    let ids: BTreeSet<u64> = driver.nodes().filter_map(|node| driver.identity(node)).collect();
    // Members that lost their disks and were not replaced are removed by the leader after ten
    // minutes without a response. The operator removes them immediately.
    for id in voters(driver).difference(&ids).copied() {
        let through = driver.wait_for_leader()?;
        send_and_check(driver, AdminOp::RemoveMember { through, id, force: false })?;
    }
    require_change_to_end(driver);
    let voters = voters(driver);
    driver.require(voters == ids, Rule::ChangeTruth, || {
        format!("the nodes that are run are {ids:x?}, and the voters are {voters:x?}")
    });
    driver.wait_for_writes(10)
}
