//! Only the leader's disk is full: a node with free space becomes the leader, with hardly any
//! effect on clients.

use mainstay_consensus::ElectionCause;

use super::{Scenario, three_nodes, usual};
use crate::{
    checkers::Rule,
    driver::{Story, Stuck},
    rng::Dice,
    timeline::FaultKind,
    workload::Workload,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "full-leader",
    summary: "only the leader's disk is full; another node must lead, and leases must survive",
    shape: three_nodes,
    workload: busy,
    story,
};

/// The time limit for a node with free space to become the leader.
const MOVED_WITHIN_MS: u64 = 2_000;

fn busy(dice: &mut Dice) -> Workload {
    Workload { think_ms: 5..=30, value_len: 800, ..usual(dice) }
}

fn story(story: &mut Story) -> Result<(), Stuck> {
    for round in 0..2 {
        if round > 0 {
            // After it has replaced a leader in trouble, a leader does not transfer the leadership
            // again for a while.
            story.run_ms(10_000);
        }
        let leader = story.begin()?;
        story.run_ms(3_500);
        let full = story.trouble_disk(leader, FaultKind::DiskFull, "of the leader alone", |disk| {
            disk.capacity_bytes = 0;
        });
        let moved = story.run_until(MOVED_WITHIN_MS, |cluster| {
            cluster.leader().is_some_and(|next| next != leader)
        });
        story.demand(moved, Rule::TitleKept, || {
            format!("the disk of node {leader} is full for {MOVED_WITHIN_MS} ms and it still leads")
        });
        // Longer than the time to live of any lease, so that leases without a renewal in the
        // meantime would have ended.
        story.run_ms(8_000);
        let title = story.title()?;
        let cause = story.newest_election(title.leader).map(|election| election.cause);
        story.demand(cause == Some(ElectionCause::DiskFull), Rule::TitleKept, || {
            format!("node {leader} handed over for want of room, and the cause is {cause:?}")
        });
        story.end(full);
        story.wait_for_agreement()?;
        story.run_ms(4_000);
        story.demand_same_title(title, "the old leader had room again");
    }
    story.wait_for_writes(10)
}
