//! Clock rates with an error of up to 10 %: a follower with a fast clock must not replace a leader
//! with a slow one.

use super::{Scenario, usual};
use crate::{
    cluster::Shape,
    driver::{Story, Stuck},
    rng::Dice,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "clock-rates",
    summary: "the leader's clock runs 10 % too slow and the others' too fast; leadership must not change",
    shape,
    workload: usual,
    story,
};

fn shape(_dice: &mut Dice) -> Shape {
    Shape { clock_error_per_mille: 110, ..Shape::default() }
}

fn story(story: &mut Story) -> Result<(), Stuck> {
    story.begin()?;
    for rates in [[900, 1_100], [1_100, 900]] {
        story.run_ms(1_000);
        let title = story.title()?;
        let bent: Vec<_> = story
            .nodes()
            .map(|node| story.bend_clock(node, rates[usize::from(node != title.leader)]))
            .collect();
        story.run_ms(15_000);
        story.demand_same_title(title, "clocks ran at different rates");
        bent.into_iter().for_each(|fault| story.end(fault));
    }
    story.wait_for_writes(5)
}
