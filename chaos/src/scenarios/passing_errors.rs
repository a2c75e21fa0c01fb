//! Disk calls fail with temporary errors, such as too few descriptors or too little memory: the
//! node must retry and continue.

use super::{Scenario, three_nodes, usual};
use crate::{
    checkers::Rule,
    driver::{Story, Stuck},
    rng::Dice,
    timeline::FaultKind,
    workload::Workload,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "passing-errors",
    summary: "files cannot be opened for seconds, then writes and syncs fail temporarily; no storage may fail for good",
    shape: three_nodes,
    workload: busy,
    story,
};

/// Enough writes that the log needs new files continuously.
fn busy(dice: &mut Dice) -> Workload {
    Workload { think_ms: 5..=30, value_len: 800, ..usual(dice) }
}

fn story(story: &mut Story) -> Result<(), Stuck> {
    for _round in 0..4 {
        let leader = story.begin()?;
        let node = if story.dice().percent(60) { leader } else { story.another(leader) };
        let ms = story.dice().between(500..=4_000);
        let refuses =
            story.trouble_disk(node, FaultKind::PassingError, "no file is opened", |disk| {
                disk.refuses_files = true;
            });
        story.run_ms(ms);
        goes_on(story, node);
        story.end(refuses);
        story.run_ms(1_000);
        let failures = u32::try_from(story.dice().between(1..=3)).unwrap_or(1);
        let detail = format!("the next {failures} writes or syncs");
        let fails = story.trouble_disk(node, FaultKind::PassingError, &detail, |disk| {
            disk.passing_failures = failures;
        });
        story.run_ms(1_500);
        goes_on(story, node);
        story.end(fails);
        story.wait_for_writes(10)?;
    }
    Ok(())
}

fn goes_on(story: &Story, node: u32) {
    let ended = story.ended(node);
    story.demand(ended.is_none() && !story.storage_failed(node), Rule::PassingErrorPasses, || {
        let what = ended.unwrap_or_else(|| "its storage gave up".to_owned());
        format!("calls of the disk of node {node} failed for a reason that passes: {what}")
    });
}
