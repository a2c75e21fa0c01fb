//! A voter fails for good: it stays a member until there is a replacement, and is then removed by
//! the leader.

use super::{another_that_runs, come_and_go::stays_away, voters, wait_for_vote};
use crate::{
    checkers::Rule,
    cluster::Shape,
    driver::{Story, Stuck},
    rng::Dice,
    scenarios::Scenario,
    workload::Workload,
};

pub(in crate::scenarios) const DEAD_VOTER: Scenario = Scenario {
    name: "dead-voter",
    summary: "a voter fails for good; the leader removes it once a replacement is a voter",
    shape,
    workload: few_calls,
    story,
};

/// The time without an answer after which a voter is considered dead: ten minutes.
pub(super) const DEAD_AFTER_MS: u64 = 600_000;

/// The additional time within which the leader must have acted.
const ACTS_WITHIN_MS: u64 = 60_000;

fn shape(_dice: &mut Dice) -> Shape {
    Shape { spares: 1, ..Shape::default() }
}

pub(super) fn few_calls(_dice: &mut Dice) -> Workload {
    Workload { workers: 2, think_ms: 200..=1_000, holders: 1, residents: 0, ..Workload::default() }
}

fn story(story: &mut Story) -> Result<(), Stuck> {
    let leader = story.begin()?;
    let dead = if story.dice().percent(30) { leader } else { story.another(leader) };
    let id = story.identity(dead);
    story.kill_process(dead);
    story.run_ms(DEAD_AFTER_MS + ACTS_WITHIN_MS);
    let stays = id.is_some_and(|id| voters(story).contains(&id));
    story.demand(stays, Rule::ToleranceKept, || {
        format!("node {dead} is dead, nobody has taken its place, and it was let go")
    });

    let Some(node) = story.spares().first().copied() else { return Ok(()) };
    let through = another_that_runs(story, dead);
    story.start_to_join(node, through);
    wait_for_vote(story, node)?;
    let let_go = story.run_until(DEAD_AFTER_MS + ACTS_WITHIN_MS, |cluster| {
        let configurations = cluster.configurations();
        configurations
            .iter()
            .all(|configuration| id.is_none_or(|id| !configuration.members().contains(&id)))
    });
    story.demand(let_go, Rule::Liveness, || {
        format!("node {dead} is dead, node {node} has a vote, and node {dead} is still a member")
    });
    story.restart(dead);
    if let Some(id) = id {
        stays_away(story, dead, id)?;
    }
    story.wait_for_writes(10)
}
