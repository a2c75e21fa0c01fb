//! The leader is cut off while clients reach both sides: only one side may acknowledge writes.

use super::{Scenario, five_nodes, three_nodes, usual};
use crate::driver::{Story, Stuck};

pub(super) const ISOLATE_THE_LEADER: Scenario = Scenario {
    name: "isolate-the-leader",
    summary: "the leader is cut off from its followers while clients write on both sides, then the network heals",
    shape: three_nodes,
    workload: usual,
    story: isolate_the_leader,
};

pub(super) const SPLIT_BRAIN: Scenario = Scenario {
    name: "split-brain",
    summary: "a cluster of five is partitioned repeatedly, with the leader always in the minority",
    shape: five_nodes,
    workload: usual,
    story: split_brain,
};

fn isolate_the_leader(story: &mut Story) -> Result<(), Stuck> {
    for _round in 0..3 {
        let leader = story.begin()?;
        let cut = story.partition(&[leader]);
        story.run_ms(500);
        story.wait_for_writes(10)?;
        story.run_ms(1_500);
        story.end(cut);
        story.wait_for_writes(10)?;
    }
    Ok(())
}

fn split_brain(story: &mut Story) -> Result<(), Stuck> {
    for _round in 0..4 {
        let leader = story.begin()?;
        let companion = story.another(leader);
        let cut = story.partition(&[leader, companion]);
        story.wait_for_writes(10)?;
        let ms = story.dice().between(500..=3_000);
        story.run_ms(ms);
        story.end(cut);
        story.run_ms(500);
    }
    Ok(())
}
