//! Two groups of nodes are connected only through one node. A majority exists, but candidates of
//! both groups compete.

use super::{Scenario, five_nodes, usual};
use crate::driver::{Story, Stuck};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "bridge",
    summary: "a partition in which only one of five nodes reaches both halves",
    shape: five_nodes,
    workload: usual,
    story,
};

fn story(story: &mut Story) -> Result<(), Stuck> {
    for _round in 0..2 {
        story.begin()?;
        let bridge = story.any_node();
        let cut = story.partition_but_for(bridge);
        story.run_ms(4_000);
        story.wait_for_writes(5)?;
        story.end(cut);
        story.run_ms(1_000);
    }
    Ok(())
}
