//! The leader becomes unreachable without closing a connection. Nodes that wait for its answers
//! must give up soon.

use super::{Scenario, three_nodes, usual};
use crate::{
    driver::{Story, Stuck},
    rng::Dice,
    workload::Workload,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "silent-leader",
    summary: "the leader falls silent (network, process or power) while clients of every node write",
    shape: three_nodes,
    workload: residents,
    story,
};

/// Enough clients that every follower has several batches in transit to the lost leader.
fn residents(dice: &mut Dice) -> Workload {
    Workload { residents: 4, workers: 1, holders: 0, ..usual(dice) }
}

/// Longer than the time for which an earlier fault justifies an election.
const CALM_MS: u64 = 3_500;

/// Longer than the timeout of any request to the leader.
const SILENCE_MS: u64 = 12_000;

fn story(story: &mut Story) -> Result<(), Stuck> {
    let leader = story.begin()?;
    story.run_ms(CALM_MS);
    let held = story.hold(&[leader]);
    story.run_ms(SILENCE_MS);
    story.end(held);

    let leader = story.begin()?;
    story.run_ms(CALM_MS);
    let paused = story.pause(leader);
    story.run_ms(SILENCE_MS);
    story.end(paused);

    let leader = story.begin()?;
    story.run_ms(CALM_MS);
    story.cut_power(leader);
    story.run_ms(SILENCE_MS);
    story.restart(leader);
    story.wait_for_writes(10)
}
