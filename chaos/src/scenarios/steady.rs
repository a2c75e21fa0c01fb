//! No faults: the cluster must serve requests, and the leader must stay in office.

use super::{Scenario, three_nodes, usual};
use crate::driver::{Story, Stuck};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "steady",
    summary: "no faults; the baseline for measurements",
    shape: three_nodes,
    workload: usual,
    story,
};

fn story(story: &mut Story) -> Result<(), Stuck> {
    story.begin()?;
    story.run_ms(10_000);
    story.wait_for_writes(10)
}
