//! Stale reads while new leaders do not know yet which entries are committed.

use super::{Scenario, three_nodes, usual};
use crate::{
    driver::{Story, Stuck},
    rng::Dice,
    workload::Workload,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "stale-reads",
    summary: "many stale reads while leaders change and do not know the commit index yet",
    shape: three_nodes,
    workload: stale,
    story,
};

fn stale(dice: &mut Dice) -> Workload {
    Workload { stale_percent: 60, think_ms: 2..=12, ..usual(dice) }
}

fn story(story: &mut Story) -> Result<(), Stuck> {
    for _round in 0..5 {
        let leader = story.begin()?;
        story.cut_all_power();
        story.run_ms(50);
        for node in story.nodes() {
            story.restart(node);
        }
        // The first entry of the new leader commits slowly.
        let slow = story.slow_links(&[leader], 15);
        story.wait_for_writes(5)?;
        let leader = story.wait_for_leader()?;
        let cut = story.partition(&[leader]);
        story.wait_for_writes(5)?;
        story.end(cut);
        story.end(slow);
    }
    Ok(())
}
