//! Members are added and removed through the public API while clients write.
//!
//! The checkers verify the rules of membership changes: elections follow the configuration in the
//! log, voters change through joint configurations, one change at a time, no id is reused, no
//! lagging node is promoted, and no change reduces the number of failures tolerated. The scenarios
//! perform the operations and check that the answers are correct.

mod by_force;
mod come_and_go;
mod dead_voter;
mod interrupted;
mod join_under_load;
mod replace;
mod restless_leaders;

use std::collections::BTreeSet;

pub(super) use self::{
    by_force::MEMBERS_BY_FORCE,
    come_and_go::{MEMBERS_COME_AND_GO, change},
    dead_voter::DEAD_VOTER,
    interrupted::CHANGE_INTERRUPTED,
    join_under_load::JOIN_UNDER_LOAD,
    replace::REPLACE_A_LOST_DISK,
    restless_leaders::RESTLESS_LEADERS,
};
use crate::{
    checkers::Rule,
    driver::{Story, Stuck},
    workload::{Errand, ErrandOutcome},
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
pub(super) fn voters(story: &Story) -> BTreeSet<u64> {
    let configurations = story.configurations();
    let committed = configurations.first();
    committed
        .map(|committed| committed.voters.iter().flatten().copied().collect())
        .unwrap_or_default()
}

/// Whether the node is a voter and no change is in progress.
pub(super) fn has_vote(story: &Story, node: u32) -> bool {
    story.identity(node).is_some_and(|id| voters(story).contains(&id)) && !is_half_done(story)
}

/// Whether a joint configuration is in force.
pub(super) fn is_half_done(story: &Story) -> bool {
    story.configurations().iter().any(|configuration| configuration.voters.len() > 1)
}

/// A random running node other than this one; this one if there is no other.
pub(super) fn another_that_runs(story: &mut Story, node: u32) -> u32 {
    let runs = |other: &u32| *other != node && story.is_up(*other) && story.ended(*other).is_none();
    let others: Vec<_> = story.nodes().filter(runs).collect();
    if others.is_empty() { node } else { *story.dice().pick(&others) }
}

/// Acts like a supervisor: restarts processes that ended by themselves. Removed nodes are not
/// restarted, and their hosts become available. Nodes that could not join get the URL of another
/// member, as an operator would do.
pub(super) fn revive(story: &mut Story) {
    for node in story.nodes() {
        let Some(why) = story.ended(node) else { continue };
        if story.was_removed(node) {
            story.retire(node);
            continue;
        }
        story.kill(node);
        if why.contains("join") {
            let through = another_that_runs(story, node);
            story.start_to_join(node, through);
        } else {
            story.restart(node);
        }
    }
}

/// Sends a request that concerns members, and demands that the answer is correct.
pub(super) fn ask(story: &mut Story, errand: Errand) -> Result<ErrandOutcome, Stuck> {
    let sent = story.send(errand);
    let outcome = story.wait_for_errand(sent)?;
    story.note(format!("{errand:?}: {outcome:?}"));
    let configurations = story.configurations();
    let Some(committed) = configurations.first() else { return Ok(outcome) };
    let members = committed.members();
    let is_true = match &outcome {
        ErrandOutcome::Members { change, id, replaces } => match change.as_str() {
            "removed" => !members.contains(id),
            "promoted" => committed.is_voter(*id),
            "replaced" => {
                committed.is_voter(*id) && replaces.is_none_or(|old| !members.contains(&old))
            }
            "added" | "described" => members.contains(id),
            _ => true,
        },
        ErrandOutcome::Refused { code } => match errand {
            Errand::RemoveMember { id, .. } => {
                members.contains(&id) || matches!(code.as_str(), "removed" | "unknown_member")
            }
            _ => true,
        },
        _ => true,
    };
    story.demand(is_true, Rule::ChangeTruth, || {
        format!("{errand:?} was answered with {outcome:?}, and the members are {committed:?}")
    });
    Ok(outcome)
}

/// Waits until the node is a voter, and restarts processes that end in the meantime.
pub(super) fn wait_for_vote(story: &mut Story, node: u32) -> Result<(), Stuck> {
    for _second in 0..VOTE_WITHIN_MS / 1_000 {
        if has_vote(story, node) {
            return Ok(());
        }
        revive(story);
        story.run_ms(1_000);
        if story.is_over() {
            break;
        }
    }
    if has_vote(story, node) {
        Ok(())
    } else {
        Err(Stuck { what: "vote for a node that joins", ms: VOTE_WITHIN_MS })
    }
}

/// Demands that no change stays incomplete: the leader must complete or undo it.
pub(super) fn demand_that_it_ends(story: &mut Story) {
    let ended = story.run_until(CHANGE_ENDS_WITHIN_MS, |cluster| {
        let configurations = cluster.configurations();
        configurations.iter().all(|configuration| configuration.voters.len() == 1)
    });
    story.demand(ended, Rule::ChangeEnds, || {
        format!("a change of voters is half done after {CHANGE_ENDS_WITHIN_MS} ms without a fault")
    });
}

/// Ends all faults, and demands that the voters are exactly the nodes that the operator runs.
pub(super) fn settle(story: &mut Story) -> Result<(), Stuck> {
    story.heal();
    demand_that_it_ends(story);
    for node in story.nodes() {
        if story.nodes().any(|used| used == node) {
            wait_for_vote(story, node)?;
        }
    }
    let ids: BTreeSet<u64> = story.nodes().filter_map(|node| story.identity(node)).collect();
    // Members that lost their disks and were not replaced are removed by the leader after ten
    // minutes without an answer. The operator removes them immediately.
    for id in voters(story).difference(&ids).copied() {
        let through = story.wait_for_leader()?;
        ask(story, Errand::RemoveMember { through, id, force: false })?;
    }
    demand_that_it_ends(story);
    let voters = voters(story);
    story.demand(voters == ids, Rule::ChangeTruth, || {
        format!("the nodes that are run are {ids:x?}, and the voters are {voters:x?}")
    });
    story.wait_for_writes(10)
}
