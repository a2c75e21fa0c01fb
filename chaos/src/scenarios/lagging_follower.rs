//! A follower is cut off until the entries that it needs are purged, so that it receives a
//! snapshot.

use super::{Scenario, usual};
use crate::{
    cluster::Shape,
    driver::{Story, Stuck},
    rng::Dice,
    workload::Workload,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "lagging-follower",
    summary: "a follower is absent until it needs a snapshot, whose transfer is interrupted once",
    shape,
    workload: busy,
    story,
};

fn shape(_dice: &mut Dice) -> Shape {
    Shape { log_bytes_min: 8 * 1024, ..Shape::default() }
}

fn busy(dice: &mut Dice) -> Workload {
    Workload { think_ms: 5..=30, value_len: 400, ..usual(dice) }
}

fn story(story: &mut Story) -> Result<(), Stuck> {
    for _round in 0..2 {
        let leader = story.begin()?;
        let follower = story.another(leader);
        let cut = story.partition(&[follower]);
        story.run_ms(5_000);
        story.end(cut);
        if story.dice().percent(50) {
            let ms = story.dice().between(1..=600);
            story.run_ms(ms);
            story.cut_power(follower);
            story.run_ms(100);
            story.restart(follower);
        }
        story.run_ms(3_000);
    }
    story.wait_for_writes(10)
}
