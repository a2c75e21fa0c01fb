//! The command line of `chaos`. Doc comments on the arguments are the help text.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use crate::{
    planted_bugs::{self, PLANTED_BUGS, PlantedBug},
    run::RunPlan,
    scenarios::{self, AnyScenario, FileScenario},
};
use anyhow::Context as _;
use clap::{Args, Parser, Subcommand};

/// Where the pages of failed runs go without `--report`.
pub(crate) const PAGES_DEFAULT: &str = "chaos-report";

/// The version, followed by the commit of the build if it is known.
const LONG_VERSION: &str = if env!("MAINSTAY_COMMIT").is_empty() {
    env!("CARGO_PKG_VERSION")
} else {
    concat!(env!("CARGO_PKG_VERSION"), " (", env!("MAINSTAY_COMMIT"), ")")
};

/// Simulates Mainstay clusters under injected faults, and checks their guarantees. The same
/// seed always gives the same run.
#[derive(Debug, Parser)]
#[command(name = "chaos", version, long_version = LONG_VERSION, max_term_width = 100)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the built-in scenarios
    List {
        /// On a terminal, too, list all scenarios and the bugs that can be planted
        #[arg(long)]
        all: bool,
    },
    /// Print a built-in scenario file, which you can copy and edit
    Show {
        /// The scenario, such as lost-zone or site-failover
        #[arg(value_name = "NAME", value_parser = scenario)]
        scenario: AnyScenario,
    },
    /// Run scenarios and report any guarantee or bound that was violated
    Run(RunArguments),
    /// Replay the run with a given seed and print its events
    Replay(ReplayArguments),
    /// Reduce a failing run to few faults and clients, and write it as a scenario file
    Shrink(ShrinkArguments),
    /// Execute runs for a parent process
    #[command(hide = true)]
    Worker,
}

#[derive(Debug, Args)]
pub(crate) struct RunArguments {
    /// Scenario files
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Built-in scenarios; `all` are all except those that simulate an hour, `long` those [default:
    /// all, unless files are given]
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', value_parser = scenarios)]
    scenario: Vec<ScenarioSelection>,
    /// Run this seed
    #[arg(long, value_name = "N", conflicts_with = "seeds")]
    pub(crate) seed: Option<u64>,
    /// Run the seeds from A to B, both included
    #[arg(long, value_name = "A..B", value_parser = seeds)]
    pub(crate) seeds: Option<SeedRange>,
    /// Start new runs for this time, such as 90s, 5m or 2h, and share it equally among the scenarios;
    /// with new seeds unless --seeds is given. Each scenario that is named runs at least once
    #[arg(long = "for", value_name = "TIME", conflicts_with = "seed", value_parser = duration)]
    pub(crate) duration: Option<Duration>,
    /// Plant this bug in the node, to check that a violation is reported
    #[arg(long, value_name = "BUG", value_parser = plant)]
    pub(crate) plant: Option<&'static PlantedBug>,
    /// Write the results of all runs to this file as JSON
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Write the results of all runs to this file as JUnit XML, for CI systems
    #[arg(long, value_name = "FILE")]
    pub(crate) junit: Option<PathBuf>,
    /// Write a report of all runs to this directory, and the page of each failed run [default: only
    /// the latter, to chaos-report]
    #[arg(long, value_name = "DIR")]
    pub(crate) report: Option<PathBuf>,
    /// Number of processes that run seeds in parallel
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(crate) jobs: u16,
    /// Print every counter of what the runs contained
    #[arg(long)]
    pub(crate) counters: bool,
}

impl RunArguments {
    /// Whether the scenario is named by itself, and not only through `all` or `long`.
    pub(crate) fn names(&self, scenario: &AnyScenario) -> bool {
        let is_it = |ScenarioSelection(selected): &ScenarioSelection| {
            selected.iter().map(AnyScenario::name).eq([scenario.name()])
        };
        scenario.file().is_some_and(|file| file.path.is_some()) || self.scenario.iter().any(is_it)
    }

    /// The files and the built-in scenarios, each once.
    pub(crate) fn scenarios(&self) -> anyhow::Result<Vec<AnyScenario>> {
        let mut all = self.files.iter().map(|path| load(path)).collect::<Result<Vec<_>, _>>()?;
        for scenario in self.scenario.iter().flat_map(|selection| &selection.0) {
            if !all.iter().any(|known| known.arguments() == scenario.arguments()) {
                all.push(scenario.clone());
            }
        }
        for (at, scenario) in all.iter().enumerate() {
            let name = scenario.name();
            let is_new = all[..at].iter().all(|earlier| earlier.name() != name);
            anyhow::ensure!(is_new, "two scenarios are called {name}; rename a file");
        }
        Ok(if all.is_empty() { scenarios::short().collect() } else { all })
    }
}

/// Selects one run.
#[derive(Debug, Args)]
pub(crate) struct OneRun {
    /// The scenario file
    #[arg(value_name = "FILE", required_unless_present = "scenario", conflicts_with = "scenario")]
    file: Option<PathBuf>,
    /// The built-in scenario
    #[arg(long, value_name = "NAME", value_parser = scenario)]
    scenario: Option<AnyScenario>,
    /// The seed of the run
    #[arg(long, value_name = "N")]
    seed: u64,
    /// The bug that was planted
    #[arg(long, value_name = "BUG", value_parser = plant)]
    plant: Option<&'static PlantedBug>,
    /// Write the page that explains the failure to this directory
    #[arg(long, value_name = "DIR", default_value = PAGES_DEFAULT)]
    pub(crate) report: PathBuf,
}

impl OneRun {
    pub(crate) fn plan(&self) -> anyhow::Result<RunPlan> {
        let file = self.file.as_deref().map(load).transpose()?;
        let scenario = file.or_else(|| self.scenario.clone()).context("name a scenario")?;
        scenario.print_warnings();
        let planted = self.plant.map(|plant| plant.name);
        Ok(RunPlan { scenario, seed: self.seed, planted, log: false })
    }
}

#[derive(Debug, Args)]
pub(crate) struct ReplayArguments {
    #[command(flatten)]
    pub(crate) run: OneRun,
    /// Write every message, disk call and event to this file, one a line
    #[arg(long, value_name = "FILE")]
    pub(crate) trace: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct ShrinkArguments {
    #[command(flatten)]
    pub(crate) run: OneRun,
    /// The scenario file to write; it must not exist [default: NAME-SEED-shrunk.toml]
    #[arg(long, value_name = "FILE")]
    pub(crate) into: Option<PathBuf>,
    /// Stop after this time with what was reached
    #[arg(long = "for", value_name = "TIME", default_value = "160s", value_parser = duration)]
    pub(crate) duration: Duration,
    /// Number of processes [default: one for each core, at most 8]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(crate) jobs: Option<u16>,
}

/// The scenarios that one word selects.
#[derive(Debug, Clone)]
struct ScenarioSelection(Vec<AnyScenario>);

fn load(path: &Path) -> anyhow::Result<AnyScenario> {
    let name = path.to_string_lossy();
    let is_built_in = !path.exists() && scenarios::find(&name).is_some();
    anyhow::ensure!(!is_built_in, "there is no file {name}; did you mean --scenario {name}?");
    Ok(AnyScenario::File(Arc::new(FileScenario::load(path)?)))
}

/// A range of seeds, both ends included.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SeedRange {
    pub(crate) first: u64,
    pub(crate) last: u64,
}

/// The maximum number of seeds of one command.
pub(crate) const SEEDS_MAX: u64 = 10_000_000;

fn scenarios(text: &str) -> Result<ScenarioSelection, String> {
    Ok(ScenarioSelection(match text {
        "all" => scenarios::short().collect(),
        "long" => scenarios::long().collect(),
        name => vec![scenario(name)?],
    }))
}

fn scenario(text: &str) -> Result<AnyScenario, String> {
    scenarios::find(text).ok_or_else(|| {
        if Path::new(text).is_file() {
            return "this is no built-in scenario; give a file without --scenario".to_owned();
        }
        let known: Vec<_> = scenarios::every().map(|scenario| scenario.name().to_owned()).collect();
        format!("unknown scenario; the scenarios are {}", known.join(", "))
    })
}

fn plant(text: &str) -> Result<&'static PlantedBug, String> {
    planted_bugs::find(text).ok_or_else(|| {
        let known: Vec<_> = PLANTED_BUGS.iter().map(|plant| plant.name).collect();
        format!("unknown bug; the bugs are {}", known.join(", "))
    })
}

fn seeds(text: &str) -> Result<SeedRange, String> {
    let Some((first, last)) = text.split_once("..") else {
        return Err("a range of seeds has the form A..B, both included".to_owned());
    };
    let number = |text: &str| {
        text.parse::<u64>().map_err(|error| format!("{text:?} is not a seed: {error}"))
    };
    let (first, last) = (number(first)?, number(last.strip_prefix('=').unwrap_or(last))?);
    if last < first {
        return Err(format!("the range is empty: {last} is less than {first}"));
    }
    if last - first >= SEEDS_MAX {
        return Err(format!("at most {SEEDS_MAX} seeds at a time"));
    }
    Ok(SeedRange { first, last })
}

/// The maximum duration of one command: a week.
const DURATION_MAX: Duration = Duration::from_secs(7 * 24 * 3_600);

fn duration(text: &str) -> Result<Duration, &'static str> {
    match mainstay_node::parse_duration(text) {
        Some(time) if (Duration::from_secs(1)..=DURATION_MAX).contains(&time) => Ok(time),
        Some(_) => Err("the time must be between 1s and 168h"),
        None => Err("a time is a number with a unit, such as 90s, 5m or 1h30m"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(arguments: &[&str]) -> String {
        let words = ["chaos", "run"].iter().chain(arguments);
        Arguments::try_parse_from(words).expect_err("cannot be used").to_string()
    }

    #[test]
    fn a_range_of_seeds_includes_both_ends() {
        assert_eq!(seeds("3..7"), Ok(SeedRange { first: 3, last: 7 }));
        assert_eq!(seeds("3..3"), Ok(SeedRange { first: 3, last: 3 }));
    }

    #[test]
    fn an_invalid_range_is_refused_with_the_reason() {
        assert!(refusal(&["--seeds", "7..3"]).contains("3 is less than 7"));
        assert!(refusal(&["--seeds", "7"]).contains("the form A..B"));
        assert!(refusal(&["--seeds", "a..3"]).contains("\"a\" is not a seed"));
        assert!(refusal(&["--seeds", "0..99999999999"]).contains("at most"));
    }

    #[test]
    fn the_error_for_an_unknown_scenario_or_bug_lists_the_known_ones() {
        assert!(refusal(&["--scenario", "nonsense"]).contains("isolate-the-leader"));
        assert!(refusal(&["--plant", "nonsense"]).contains("ack-before-sync"));
    }

    #[test]
    fn a_time_is_a_number_with_a_unit() {
        assert_eq!(duration("90s"), Ok(Duration::from_secs(90)));
        assert_eq!(duration("5m"), Ok(Duration::from_secs(300)));
        assert_eq!(duration("1h30m"), Ok(Duration::from_secs(5_400)));
        for text in ["5", "m"] {
            assert!(refusal(&["--for", text]).contains("90s, 5m or 1h30m"), "{text} was accepted");
        }
        assert!(refusal(&["--for", "0s"]).contains("between 1s and 168h"));
        assert!(refusal(&["--for", "169h"]).contains("between 1s and 168h"));
    }
}
