//! A command deletes very many keys, and then a lease with as many keys ends. The leader must stay
//! in office.
//!
//! Simulated time does not include CPU time. In this scenario each changed key costs a fixed time,
//! and all tasks of the node are paused for as long as the store works without yielding. How long
//! other writes wait depends on real processors and is not checked.

use super::{Scenario, usual};
use crate::{
    cluster::Shape,
    driver::{Story, Stuck},
    rng::Dice,
    workload::{Errand, ErrandOutcome, Workload},
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "large-work",
    summary: "a delete of 60,000 keys and the end of a lease with as many keys, beside ordinary writes",
    shape,
    workload: busy,
    story,
};

/// Without yielding, the deletion of so many keys would take longer than the election timeout of
/// the followers.
const KEYS: u32 = 60_000;

/// Models a very slow processor: the measured time for a changed key is below half a microsecond.
const US_PER_CHANGE: u64 = 10;

fn shape(_dice: &mut Dice) -> Shape {
    Shape { us_per_change: US_PER_CHANGE, ..Shape::default() }
}

fn busy(dice: &mut Dice) -> Workload {
    Workload { think_ms: 5..=30, holders: 0, ..usual(dice) }
}

fn story(story: &mut Story) -> Result<(), Stuck> {
    let leader = story.begin()?;
    // The first election may take several terms.
    story.run_ms(3_000);
    let title = story.title()?;
    for ttl_ms in [None, Some(600_000)] {
        let written = story.send(Errand::WriteMany { through: leader, keys: KEYS, ttl_ms });
        let ErrandOutcome::Written { lease } = story.wait_for_errand(written)? else {
            return Err(Stuck { what: "way to write that many keys", ms: 0 });
        };
        let deleted = story.send(match ttl_ms {
            None => Errand::DeleteMany { through: leader },
            Some(_) => Errand::EndLease { through: leader, lease },
        });
        let _outcome = story.wait_for_errand(deleted)?;
        story.run_ms(1_000);
    }
    story.demand_same_title(title, "many keys were deleted");
    story.wait_for_writes(10)
}
