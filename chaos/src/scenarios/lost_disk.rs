//! A disk is lost with its content, and the node returns with a new node id.

use super::{Scenario, three_nodes, usual};
use crate::driver::{Story, Stuck};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "lost-disk",
    summary: "a node returns with an empty folder while another one is cut off",
    shape: three_nodes,
    workload: usual,
    story,
};

fn story(story: &mut Story) -> Result<(), Stuck> {
    let leader = story.begin()?;
    // One follower is behind; the other one loses the acknowledged writes with its disk.
    let behind = story.another(leader);
    let cut = story.partition(&[behind]);
    story.wait_for_writes(10)?;
    let victims: Vec<_> = story.nodes().filter(|node| ![leader, behind].contains(node)).collect();
    for victim in victims {
        story.take_disk(victim);
        story.run_ms(100);
        story.restart(victim);
    }
    // Only the leader has these writes now. The other two nodes must not elect a leader without
    // them.
    let away = story.partition(&[leader]);
    story.end(cut);
    story.run_ms(4_000);
    story.end(away);
    story.wait_for_writes(5)
}
