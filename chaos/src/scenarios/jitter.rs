//! All messages have a random latency of up to 30 % of the heartbeat interval, as in a busy
//! network. This is no fault, so any election is needless.

use super::{Scenario, usual};
use crate::{
    cluster::Shape,
    driver::{Story, Stuck},
    rng::Dice,
    workload::Workload,
};

pub(super) const JITTER: Scenario = Scenario {
    name: "jitter",
    summary: "messages are delayed by up to 30 % of the heartbeat interval; leadership must not change",
    shape,
    workload: usual,
    story: |story| keep_the_title(story, 60_000),
};

/// Twenty runs correspond to a day.
pub(super) const JITTER_FOR_AN_HOUR: Scenario = Scenario {
    name: "jitter-for-an-hour",
    summary: "72 minutes of `jitter` with few clients; 20 seeds simulate a day",
    shape,
    workload: few_calls,
    story: |story| keep_the_title(story, 72 * 60_000),
};

/// 30 % of the heartbeat interval of 50 ms in the profile `lan`. The round trip stays below the
/// limit for the links of a leader.
const DELAY_MS_MAX: u64 = 15;

fn shape(_dice: &mut Dice) -> Shape {
    Shape { link_ms_max: DELAY_MS_MAX, link_curve: 1.0, ..Shape::default() }
}

fn few_calls(dice: &mut Dice) -> Workload {
    Workload { workers: 2, think_ms: 500..=4_000, holders: 1, residents: 0, ..usual(dice) }
}

fn keep_the_title(story: &mut Story, ms: u64) -> Result<(), Stuck> {
    story.begin()?;
    // The first election may take several terms.
    story.run_ms(3_000);
    let title = story.title()?;
    story.run_ms(ms);
    story.demand_same_title(title, "links jittered by 30 % of a heartbeat period");
    story.wait_for_writes(1)
}
