//! The order of the runs of one command.
//!
//! Without a time limit, every scenario runs with the first seed, then with the next one. With one,
//! the next run is of the scenario that has had the least time, and every scenario that was named runs
//! at least once, even if the time is up.

use std::{
    ops::RangeInclusive,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use mainstay_tools::scenario::SEED_CYCLE;
use mainstay_world::Rng;

use crate::{
    arguments::{RunArguments, SEEDS_MAX, SeedRange},
    run::RunPlan,
    scenarios::AnyScenario,
};

/// These draw from all faults, so they are the best use of a short time.
const FIRST: [&str; 2] = ["swarm", "sites-swarm"];

/// What a run is taken to cost until it has ended.
const ESTIMATE: Duration = Duration::from_secs(1);

/// The scenarios and seeds that one `chaos run` executes.
pub(super) struct RunList {
    entries: Vec<Entry>,
    seeds: RangeInclusive<u64>,
    planted: Option<&'static str>,
    until: Option<Instant>,
    started: usize,
}

struct Entry {
    scenario: AnyScenario,
    /// Whether the command names it, and not only a group that it belongs to.
    is_named: bool,
    runs: u64,
    time: Duration,
}

impl RunList {
    /// The time limit starts now.
    #[expect(clippy::disallowed_methods, reason = "how long to run is a matter of real time")]
    pub(super) fn new(mut scenarios: Vec<AnyScenario>, arguments: &RunArguments) -> Self {
        let seeds = match (arguments.seeds, arguments.seed, arguments.duration) {
            (Some(SeedRange { first, last }), ..) => first..=last,
            (None, None, Some(_)) => fresh_seeds(),
            (None, seed, _) => seed.unwrap_or(1)..=seed.unwrap_or(1),
        };
        if arguments.duration.is_some() {
            // Jobs that are too short for all scenarios leave out different ones.
            Rng::derive(*seeds.start(), "order", 0).shuffle(&mut scenarios);
            scenarios.sort_by_key(|it| {
                FIRST.iter().position(|name| *name == it.name()).unwrap_or(FIRST.len())
            });
        }
        let entry = |scenario| Entry {
            is_named: arguments.names(&scenario),
            scenario,
            runs: 0,
            time: Duration::ZERO,
        };
        Self {
            entries: scenarios.into_iter().map(entry).collect(),
            seeds,
            planted: arguments.plant.map(|plant| plant.name),
            until: arguments.duration.map(|duration| Instant::now() + duration),
            started: 0,
        }
    }

    /// The next run with its number; `None` after the last one or after the time limit.
    #[expect(clippy::disallowed_methods, reason = "how long to run is a matter of real time")]
    pub(super) fn start_next(&mut self) -> Option<(usize, RunPlan)> {
        let is_time_up = self.until.is_some_and(|until| until <= Instant::now());
        let (first, last, is_timed) =
            (*self.seeds.start(), *self.seeds.end(), self.until.is_some());
        let open = self.entries.iter_mut().filter(|entry| entry.runs <= last - first);
        let open = open.filter(|entry| !is_time_up || entry.is_named && entry.runs == 0);
        let entry = open.min_by_key(|entry| (is_timed.then_some(entry.time), entry.runs))?;
        let (scenario, seed) = (entry.scenario.clone(), first + entry.runs);
        entry.runs += 1;
        entry.time += ESTIMATE;
        self.started += 1;
        Some((self.started, RunPlan { scenario, seed, planted: self.planted, log: false }))
    }

    /// Notes what a run has cost.
    pub(super) fn ended(&mut self, plan: &RunPlan, took: Duration) {
        for entry in self.entries.iter_mut().filter(|it| it.scenario.name() == plan.scenario.name())
        {
            entry.time = entry.time + took - ESTIMATE;
        }
    }

    /// The number of runs; `None` if it depends on the time limit.
    pub(super) fn len(&self) -> Option<u64> {
        let seeds = self.seeds.end() - self.seeds.start() + 1;
        self.until.is_none().then_some(seeds * self.entries.len() as u64)
    }

    /// The first seed.
    pub(super) const fn first_seed(&self) -> u64 {
        *self.seeds.start()
    }
}

/// New seeds. Each second has its own cycle of seeds, which starts with the systematic ones. No command
/// completes a cycle in a second, so none that started earlier has used them.
#[expect(clippy::disallowed_methods, reason = "seeds that differ from day to day are the point")]
fn fresh_seeds() -> RangeInclusive<u64> {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let first = since_1970.as_secs() * SEED_CYCLE + 1;
    first..=first + (SEEDS_MAX - 1)
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::arguments::{Arguments, Command};

    fn list(words: &str) -> RunList {
        let Command::Run(arguments) = Arguments::parse_from(words.split(' ')).command else {
            panic!("it is `run`");
        };
        RunList::new(arguments.scenarios().expect("they exist"), &arguments)
    }

    #[test]
    fn without_a_time_limit_every_scenario_runs_with_one_seed_after_the_other() {
        let mut list = list("chaos run --scenario idle,steady --seeds 3..4");
        let runs = std::iter::from_fn(|| list.start_next());
        let runs: Vec<_> =
            runs.map(|(_at, it)| format!("{} {}", it.scenario.name(), it.seed)).collect();
        assert_eq!(runs, ["idle 3", "steady 3", "idle 4", "steady 4"]);
    }

    #[test]
    fn when_the_time_is_up_only_named_scenarios_that_have_not_run_still_start() {
        let mut list = list("chaos run --scenario long,idle,steady --for 1h");
        list.until = list.until.and_then(|until| until.checked_sub(Duration::from_secs(3_600)));
        let runs = std::iter::from_fn(|| list.start_next());
        let mut names: Vec<_> = runs.map(|(_at, plan)| plan.scenario.name().to_owned()).collect();
        names.sort();
        assert_eq!(names, ["idle", "steady"]);
    }

    #[test]
    fn a_time_limit_is_shared_equally_and_begins_with_the_swarm() {
        let mut list = list("chaos run --scenario idle,swarm --for 1h");
        let mut names = Vec::new();
        for _run in 0..8 {
            let (_at, plan) = list.start_next().expect("there is time");
            let name = plan.scenario.name().to_owned();
            list.ended(&plan, Duration::from_secs(if name == "swarm" { 1 } else { 3 }));
            names.push(name);
        }
        assert_eq!(names[0], "swarm");
        assert_eq!(names.iter().filter(|name| *name == "idle").count(), 2, "{names:?}");
    }
}
