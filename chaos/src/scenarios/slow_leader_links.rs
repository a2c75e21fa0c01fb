//! Only the links of the leader are slow: the followers accept it, but their answers to its
//! heartbeats arrive too late to count. Answers to entries do count, so the leader keeps its quorum
//! while there are writes. In an idle cluster it loses the quorum, and must transfer the leadership
//! to a node with fast links.

use mainstay_consensus::ElectionCause;

use super::{Scenario, three_nodes, usual};
use crate::{
    checkers::Rule,
    driver::{Story, Stuck},
    rng::Dice,
    workload::Workload,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "slow-leader-links",
    summary: "only the leader's links are slow, by 40 ms; it must hand over and report the reason",
    shape: three_nodes,
    workload: quiet,
    story,
};

/// Time for a pause between writes of twice the leader lease, and for a transfer over the slow
/// links.
const MOVED_WITHIN_MS: u64 = 6_000;

fn quiet(dice: &mut Dice) -> Workload {
    Workload { workers: 5, think_ms: 1_000..=3_000, holders: 0, residents: 0, ..usual(dice) }
}

fn story(story: &mut Story) -> Result<(), Stuck> {
    let leader = story.begin()?;
    story.run_ms(2_000);
    let slow = story.slow_links(&[leader], 40);
    let moved = story
        .run_until(MOVED_WITHIN_MS, |cluster| cluster.leader().is_some_and(|next| next != leader));
    story.demand(moved, Rule::TitleKept, || {
        format!("node {leader} cannot write over its slow links and still leads after {MOVED_WITHIN_MS} ms")
    });
    story.wait_for_writes(10)?;
    story.run_ms(4_000);
    let title = story.title()?;
    let cause = story.newest_election(title.leader).map(|election| election.cause);
    story.demand(
        title.leader != leader && matches!(cause, Some(ElectionCause::NoQuorum { .. })),
        Rule::TitleKept,
        || format!("node {leader} had slow links; node {} leads, {cause:?}", title.leader),
    );
    story.end(slow);
    story.wait_for_writes(10)
}
