//! A permission is granted and revoked again and again, while leaders change and nodes fall behind.

use super::{Scenario, three_nodes, usual};
use crate::{
    driver::{Story, Stuck},
    rng::Dice,
    workload::Workload,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "revoked-permissions",
    summary: "what a permission allowed is refused at once when it is revoked, whoever leads",
    shape: three_nodes,
    workload: guarded,
    story,
};

fn guarded(dice: &mut Dice) -> Workload {
    Workload { is_guarded: true, ..usual(dice) }
}

fn story(story: &mut Story) -> Result<(), Stuck> {
    for _round in 0..4 {
        let leader = story.begin()?;
        // A follower that lags because its links are slow.
        let late = story.another(leader);
        let slow = story.slow_links(&[late], 30);
        story.run_ms(2_000);
        story.kill(leader);
        story.run_ms(1_000);
        story.restart(leader);
        story.end(slow);
        let leader = story.wait_for_leader()?;
        let cut = story.partition(&[leader]);
        story.wait_for_writes(5)?;
        story.end(cut);
    }
    Ok(())
}
