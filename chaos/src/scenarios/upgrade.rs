//! Upgrades a cluster node by node while clients write and another node may have a fault.
//!
//! The newer version supports a peer protocol and a format that the older one does not know. The
//! format must come into force when the last member is upgraded, and not before, so that each node
//! can be downgraded until then. A later downgrade is impossible: the node must say so and lose no
//! data.
//!
//! One scenario upgrades from a program that lacks the newest protocol and format, the other from
//! the versions of the released commit 79d0e00.

use mainstay_consensus::Versions;

use super::{
    Scenario,
    maintenance::{compact, stop, transfer, trouble},
    usual,
};
use crate::{
    checkers::Rule,
    cluster::Shape,
    driver::{Story, Stuck},
    rng::Dice,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "rolling-upgrade",
    summary: "the nodes are upgraded one after the other, and some are downgraded in between",
    shape: |dice| shape(dice, previous()),
    workload: usual,
    story: |story| upgrade(story, previous()),
};

pub(super) const FROM_RELEASE: Scenario = Scenario {
    name: "upgrade-from-release",
    summary: "as `rolling-upgrade`, from the peer protocol and format of the last release",
    shape: |dice| shape(dice, RELEASED),
    workload: usual,
    story: |story| upgrade(story, RELEASED),
};

/// The versions that commit 79d0e00 supports.
const RELEASED: Versions = Versions { protocols: (1, 2), formats: (1, 2) };

/// The leader checks every second, and repeats the check for members that were unavailable.
const IN_FORCE_WITHIN_MS: u64 = 30_000;

/// A node that cannot apply further entries serves stale reads for a minute before it exits.
const GIVES_UP_WITHIN_MS: u64 = 75_000;

/// The versions of a program without the newest protocol and format.
fn previous() -> Versions {
    let newer = Versions::default();
    let (formats, protocols) = (newer.formats, newer.protocols);
    Versions { formats: (formats.0, formats.1 - 1), protocols: (protocols.0, protocols.1 - 1) }
}

fn shape(dice: &mut Dice, versions: Versions) -> Shape {
    let log_bytes_min = *dice.pick(&[16 * 1024, 64 * 1024 * 1024]);
    let nodes = if dice.percent(70) { 3 } else { 5 };
    Shape { nodes, log_bytes_min, versions, ..Shape::default() }
}

fn upgrade(story: &mut Story, from: Versions) -> Result<(), Stuck> {
    story.begin()?;
    let (before, newest) = (from.formats.1, Versions::default().formats.1);
    demand_everywhere(story, before);
    let mut waiting: Vec<u32> = story.nodes().collect();
    let mut goes_back = story.dice().percent(50).then(|| story.any_node());
    while !waiting.is_empty() {
        demand_none_newer(story, before);
        let turn = usize::try_from(story.dice().below(waiting.len() as u64)).unwrap_or_default();
        let node = waiting.swap_remove(turn);
        let other = story.another(node);
        let fault = if story.dice().percent(40) { trouble(story, other) } else { None };
        start_with(story, node, Versions::default());
        let ms = story.dice().between(200..=3_000);
        story.run_ms(ms);
        if let Some(fault) = fault {
            story.end(fault);
        }
        story.restart(other);
        story.wait_for_writes(5)?;
        if story.dice().percent(40) {
            transfer(story)?;
        }
        if goes_back == Some(node) && !waiting.is_empty() {
            goes_back = None;
            start_with(story, node, from);
            waiting.push(node);
            story.wait_for_writes(5)?;
        }
        if story.dice().percent(30) {
            compact(story)?;
        }
    }
    demand_everywhere(story, newest);
    story.wait_for_writes(10)?;
    let node = story.any_node();
    start_with(story, node, from);
    if newest > before {
        demand_refusal(story, node)?;
    } else {
        story.wait_for_agreement()?;
        start_with(story, node, Versions::default());
    }
    demand_everywhere(story, newest);
    story.wait_for_writes(10)
}

/// Stops the node in an orderly way and starts it with these supported versions.
fn start_with(story: &mut Story, node: u32, versions: Versions) {
    stop(story, node, false);
    story.set_versions(node, versions);
    story.note(format!("node {node} goes on with formats {:?}", versions.formats));
    story.restart(node);
}

/// The node was started with an older version after the new format came into force. It must report
/// why it cannot continue, and must work again with the newer version.
fn demand_refusal(story: &mut Story, node: u32) -> Result<(), Stuck> {
    // Until the new process has run, `ended` returns the reason of the previous one.
    story.run_ms(10);
    let gave_up = story.run_until(GIVES_UP_WITHIN_MS, |cluster| cluster.ended(node).is_some());
    let why = story.ended(node).unwrap_or_default();
    story.demand(gave_up && why.contains("start this node with"), Rule::FormatInForce, || {
        format!("node {node} cannot follow the format in force, and says {why:?}")
    });
    story.wait_for_writes(5)?;
    story.kill(node);
    story.set_versions(node, Versions::default());
    story.restart(node);
    story.wait_for_agreement()
}

/// Demands that this format, which all members support, comes into force on every node.
fn demand_everywhere(story: &mut Story, format: u64) {
    let in_force = story.run_until(IN_FORCE_WITHIN_MS, |cluster| {
        cluster.nodes().all(|node| cluster.format(node) == Some(format))
    });
    story.demand(in_force, Rule::FormatInForce, || {
        format!("all members support format {format}, and it is not in force everywhere")
    });
}

/// Demands that no running node uses a newer format than this one.
fn demand_none_newer(story: &Story, format: u64) {
    let others: Vec<_> = story
        .nodes()
        .filter_map(|node| {
            Some((node, story.format(node).filter(|_| story.ended(node).is_none())?))
        })
        .filter(|(_node, found)| *found > format)
        .collect();
    story.demand(others.is_empty(), Rule::FormatInForce, || {
        format!(
            "not all members support a newer format than {format}, but (node, format) {others:?}"
        )
    });
}
