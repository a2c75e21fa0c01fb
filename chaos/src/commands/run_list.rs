//! The runs of a command, in order: every scenario with the first seed, then every scenario with
//! the next one, until the seeds or the time are used up.

use std::{
    ops::RangeInclusive,
    time::{Instant, SystemTime, UNIX_EPOCH},
};

use crate::{
    arguments::{RunArguments, SEEDS_MAX, SeedRange},
    run::RunPlan,
    scenarios::Scenario,
};

/// The scenarios and seeds that one `chaos run` executes.
pub(super) struct RunList {
    scenarios: Vec<&'static Scenario>,
    seeds: RangeInclusive<u64>,
    planted: Option<&'static str>,
    until: Option<Instant>,
}

impl RunList {
    /// Creates the list from the command line. The time limit starts now.
    #[expect(clippy::disallowed_methods, reason = "how long to run is a matter of real time")]
    pub(super) fn new(arguments: &RunArguments) -> Self {
        let seeds = match (arguments.seeds, arguments.seed, arguments.duration) {
            (Some(SeedRange { first, last }), ..) => first..=last,
            (None, None, Some(_)) => fresh_seeds(),
            (None, seed, _) => seed.unwrap_or(1)..=seed.unwrap_or(1),
        };
        Self {
            scenarios: arguments.scenario.list(),
            seeds,
            planted: arguments.plant.map(|plant| plant.name),
            until: arguments.duration.map(|duration| Instant::now() + duration),
        }
    }

    /// The run with this index; `None` after the last one or after the time limit.
    #[expect(clippy::disallowed_methods, reason = "how long to run is a matter of real time")]
    pub(super) fn get(&self, at: usize) -> Option<RunPlan> {
        if self.until.is_some_and(|until| until <= Instant::now()) {
            return None;
        }
        let scenario = self.scenarios[at % self.scenarios.len()];
        let seed = self.seeds.start().checked_add((at / self.scenarios.len()) as u64)?;
        let plan = RunPlan { scenario, seed, planted: self.planted, log: false };
        self.seeds.contains(&seed).then_some(plan)
    }

    /// The number of runs; `None` if it depends on the time limit.
    pub(super) fn len(&self) -> Option<u64> {
        let seeds = self.seeds.end() - self.seeds.start() + 1;
        self.until.is_none().then_some(seeds * self.scenarios.len() as u64)
    }

    /// The first seed.
    pub(super) const fn first_seed(&self) -> u64 {
        *self.seeds.start()
    }
}

/// New seeds: they start at the current time in milliseconds. A run takes at least a millisecond,
/// so no earlier command used them.
#[expect(clippy::disallowed_methods, reason = "seeds that differ from day to day are the point")]
fn fresh_seeds() -> RangeInclusive<u64> {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let first = u64::try_from(since_1970.as_millis()).unwrap_or(0);
    first..=first + (SEEDS_MAX - 1)
}
