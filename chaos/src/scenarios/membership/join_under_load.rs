//! Nodes join a busy cluster whose early log entries are purged, so that they receive a snapshot.
//! The sender or the receiver may have a fault meanwhile.

use super::{another_that_runs, settle, wait_for_vote};
use crate::{
    cluster::Shape,
    driver::{Story, Stuck},
    rng::Dice,
    scenarios::{Scenario, maintenance::trouble, usual},
    workload::{Errand, Workload},
};

pub(in crate::scenarios) const JOIN_UNDER_LOAD: Scenario = Scenario {
    name: "join-under-load",
    summary: "nodes join a busy cluster through a snapshot, during faults of another node and compactions",
    shape,
    workload,
    story,
};

fn shape(_dice: &mut Dice) -> Shape {
    Shape { spares: 2, log_bytes_min: 16 * 1024, ..Shape::default() }
}

fn workload(dice: &mut Dice) -> Workload {
    Workload { workers: 6, think_ms: 5..=40, value_len: 600, ..usual(dice) }
}

fn story(story: &mut Story) -> Result<(), Stuck> {
    story.begin()?;
    story.wait_for_writes(300)?;
    for node in story.spares() {
        let through = another_that_runs(story, node);
        story.start_to_join(node, through);
        // The fault starts before the node is a member, while it receives the snapshot, or shortly
        // after.
        let ms = story.dice().between(1..=600);
        story.run_ms(ms);
        let disturbed = if story.dice().percent(60) { node } else { story.any_node() };
        let fault = if story.dice().percent(70) { trouble(story, disturbed) } else { None };
        let compact = story.send(Errand::Compact { through });
        let ms = story.dice().between(100..=6_000);
        story.run_ms(ms);
        if let Some(fault) = fault {
            story.end(fault);
        }
        super::revive(story);
        story.restart(disturbed);
        story.wait_for_errand(compact)?;
        wait_for_vote(story, node)?;
        let snapshot = story.state(node).and_then(|state| state.snapshot);
        story.note(format!("node {node} has a vote, and a snapshot at entry {snapshot:?}"));
        story.wait_for_writes(20)?;
    }
    settle(story)
}
