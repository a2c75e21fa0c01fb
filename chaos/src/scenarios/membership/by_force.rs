//! Removals of members: a dry run changes nothing, a forced removal may reduce the number of
//! failures tolerated, and even a forced one must not leave the cluster without a quorum.

use std::collections::BTreeSet;

use super::{ask, come_and_go::stays_away, voters};
use crate::{
    checkers::Rule,
    driver::{Story, Stuck},
    scenarios::{Scenario, three_nodes, usual},
    workload::{Errand, ErrandOutcome},
};

pub(in crate::scenarios) const MEMBERS_BY_FORCE: Scenario = Scenario {
    name: "members-by-force",
    summary: "members are removed with a dry run, without and with force, with all nodes healthy and with one cut off",
    shape: three_nodes,
    workload: usual,
    story,
};

/// Long enough for all nodes to detect that a node is cut off.
const NOTICED_MS: u64 = 3_000;

fn story(story: &mut Story) -> Result<(), Stuck> {
    story.begin()?;
    // All nodes must have received an answer from all others.
    story.run_ms(NOTICED_MS);
    rehearse(story)?;

    let leader = story.wait_for_leader()?;
    let cut_off = story.another(leader);
    let cut = story.partition(&[cut_off]);
    story.run_ms(NOTICED_MS);
    if let Some(well) = story.nodes().find(|node| *node != cut_off && Some(*node) != story.leader())
    {
        // Without this voter, the cluster would consist of one working node and one that is cut
        // off.
        remove(story, well, true, false)?;
    }
    story.wait_for_writes(5)?;
    story.end(cut);
    story.run_ms(NOTICED_MS);

    let victim = story.any_node();
    remove(story, victim, false, false)?;
    let id = story.identity(victim);
    remove(story, victim, true, true)?;
    if let Some(id) = id {
        stays_away(story, victim, id)?;
    }
    story.wait_for_writes(10)
}

/// Requests a dry run for every removal and demands that the members stay unchanged.
fn rehearse(story: &mut Story) -> Result<(), Stuck> {
    let before = voters(story);
    for node in story.nodes() {
        let Some(id) = story.identity(node) else { continue };
        let through = story.any_node();
        let force = story.dice().percent(50);
        let errand = story.send(Errand::RehearseRemoval { through, id, force });
        let outcome = story.wait_for_errand(errand)?;
        story.note(format!("what removing node {node} would do, by force {force}: {outcome:?}"));
        let is_told = match &outcome {
            ErrandOutcome::Members { .. } => force,
            ErrandOutcome::Refused { .. } => !force,
            _ => false,
        };
        story.demand(is_told, Rule::ChangeTruth, || {
            format!("to remove one of three, by force {force}, was rehearsed as {outcome:?}")
        });
    }
    story.run_ms(1_000);
    demand_voters(story, &before, "removals were rehearsed");
    Ok(())
}

/// Requests the removal of a member, and demands that it is executed if `should_go` and refused
/// otherwise.
fn remove(story: &mut Story, node: u32, force: bool, should_go: bool) -> Result<(), Stuck> {
    let before = voters(story);
    let Some(id) = story.identity(node) else { return Ok(()) };
    let through = super::another_that_runs(story, node);
    let outcome = ask(story, Errand::RemoveMember { through, id, force })?;
    let goes = matches!(outcome, ErrandOutcome::Members { .. });
    story.demand(goes == should_go, Rule::ChangeTruth, || {
        format!("node {node} should go: {should_go}, by force {force}, and it was {outcome:?}")
    });
    if !should_go {
        demand_voters(story, &before, "a removal was refused");
    }
    Ok(())
}

fn demand_voters(story: &Story, before: &BTreeSet<u64>, why: &str) {
    let now = voters(story);
    story.demand(now == *before, Rule::ChangeTruth, || {
        format!("{why}, and the voters went from {before:x?} to {now:x?}")
    });
}
