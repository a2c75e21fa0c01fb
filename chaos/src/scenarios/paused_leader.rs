//! The leader's process is paused, and still considers itself the leader when it resumes.

use super::{Scenario, three_nodes, usual};
use crate::driver::{Story, Stuck};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "paused-leader",
    summary: "the leader's process is paused for seconds and continues",
    shape: three_nodes,
    workload: usual,
    story,
};

fn story(story: &mut Story) -> Result<(), Stuck> {
    for _round in 0..3 {
        let leader = story.begin()?;
        let pause = story.pause(leader);
        story.wait_for_writes(10)?;
        let ms = story.dice().between(100..=3_000);
        story.run_ms(ms);
        story.end(pause);
        story.run_ms(1_000);
    }
    Ok(())
}
