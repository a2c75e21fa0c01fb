//! Leadership transfers during faults: a refused transfer changes nothing, and a transfer that has
//! started ends with some leader.

use super::{Scenario, three_nodes, usual};
use crate::{
    checkers::Rule,
    driver::{Story, Stuck, Title},
    rng::Dice,
    timeline::FaultKind,
    workload::{Errand, ErrandOutcome, Workload},
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "leadership-transfers",
    summary: "leadership is transferred to nodes that are healthy, behind, dead, cut off, or fail meanwhile",
    shape: three_nodes,
    workload: busy,
    story,
};

fn busy(dice: &mut Dice) -> Workload {
    Workload { think_ms: 5..=30, ..usual(dice) }
}

fn story(story: &mut Story) -> Result<(), Stuck> {
    to_one_that_works(story)?;
    for refused in [to_one_that_lags, to_a_dead_one, to_a_silent_one] {
        story.run_ms(4_000);
        refused(story)?;
    }
    for _round in 0..2 {
        story.run_ms(4_000);
        to_one_that_dies(story)?;
    }
    Ok(())
}

/// A transfer to a working node succeeds, whichever node receives the request.
fn to_one_that_works(story: &mut Story) -> Result<(), Stuck> {
    let leader = story.begin()?;
    story.run_ms(2_000);
    let (through, to) = (story.any_node(), story.another(leader));
    let errand = story.send(Errand::Transfer { through, to: Some(to) });
    let outcome = story.wait_for_errand(errand)?;
    story.demand(outcome == ErrandOutcome::Leads(Some(to)), Rule::TransferTruth, || {
        format!("leadership was to go from node {leader} to {to}, which works; {outcome:?}")
    });
    story.wait_for_writes(10)
}

/// The target's disk has been stalled long enough for it to lag, but not long enough to be
/// detected.
fn to_one_that_lags(story: &mut Story) -> Result<(), Stuck> {
    let title = story.title()?;
    let to = story.another(title.leader);
    let stall = story.trouble_disk(to, FaultKind::DiskStall, "", |disk| disk.stalled = true);
    story.wait_for_writes(2)?;
    refused(story, title, to, "its disk hangs and it lags")?;
    story.end(stall);
    story.wait_for_writes(10)
}

fn to_a_dead_one(story: &mut Story) -> Result<(), Stuck> {
    let title = story.title()?;
    let to = story.another(title.leader);
    story.kill_process(to);
    // The first request comes while the target is still considered alive, the second one after it
    // is suspected.
    refused(story, title, to, "it has just died")?;
    story.run_ms(1_000);
    refused(story, title, to, "it is dead")?;
    story.restart(to);
    story.wait_for_writes(10)
}

fn to_a_silent_one(story: &mut Story) -> Result<(), Stuck> {
    let title = story.title()?;
    let to = story.another(title.leader);
    let cut = if story.dice().percent(50) { story.mute(&[to]) } else { story.deafen(&[to]) };
    let ms = story.dice().between(0..=600);
    story.run_ms(ms);
    refused(story, title, to, "its links work in one direction")?;
    story.end(cut);
    story.wait_for_writes(10)
}

/// The target fails just after it was told to take over, so an ordinary election determines the
/// leader.
fn to_one_that_dies(story: &mut Story) -> Result<(), Stuck> {
    let title = story.title()?;
    let to = story.another(title.leader);
    story.set_trap(to, "consensus.before-takeover");
    let errand = story.send(Errand::Transfer { through: title.leader, to: Some(to) });
    let begun = story.wait_for_trap(to, 2_000);
    story.demand(begun, Rule::TransferTruth, || {
        format!("leadership was to go from node {} to {to}, which works", title.leader)
    });
    story.cut_power(to);
    story.wait_for_writes(5)?;
    let outcome = story.wait_for_errand(errand)?;
    let leads = story.wait_for_leader()?;
    let told = match outcome {
        ErrandOutcome::Leads(told) => told == Some(leads),
        ErrandOutcome::Unknown => true,
        _ => false,
    };
    story.demand(told && leads != to, Rule::TransferTruth, || {
        format!("node {to} died while it took over, node {leads} leads; {outcome:?}")
    });
    story.restart(to);
    story.wait_for_writes(10)
}

/// Requests a transfer, and demands that it is refused and changes nothing.
fn refused(story: &mut Story, title: Title, to: u32, why: &str) -> Result<(), Stuck> {
    let errand = story.send(Errand::Transfer { through: title.leader, to: Some(to) });
    let outcome = story.wait_for_errand(errand)?;
    let no = matches!(outcome, ErrandOutcome::Refused { .. });
    story.demand(no, Rule::TransferTruth, || {
        format!("leadership was to go to node {to}, but {why}; {outcome:?}")
    });
    story.demand_same_title(title, "a transfer was refused");
    story.wait_for_writes(5)?;
    story.demand_same_title(title, "a transfer had been refused");
    Ok(())
}
