//! Tests that execute complete runs: every named scenario passes, every planted bug is detected,
//! and a seed always produces the same run.
//!
//! All tests share one worker process for each core. A run without a planted bug is executed only
//! once, even if several tests need it.

mod command_line;
mod determinism;
mod guide;
mod layouts;
mod planted_bugs;
mod scenario_files;
mod scenarios;

use std::{
    collections::BTreeMap,
    path::Path,
    process::Command,
    sync::{Arc, LazyLock, OnceLock},
    thread,
};

use mainstay_chaos::{
    report::{RunJson, Wanted},
    run::RunPlan,
    scenarios::find,
    worker_pool::WorkerPool,
};
use parking_lot::Mutex;

/// The program under test.
const CHAOS: &str = env!("CARGO_BIN_EXE_chaos");

static WORKERS: LazyLock<WorkerPool> = LazyLock::new(|| WorkerPool::new(CHAOS.into(), cores()));

/// The results of runs without a planted bug, by scenario and seed.
type Clean = BTreeMap<(String, u64), Arc<OnceLock<RunJson>>>;

static CLEAN: Mutex<Clean> = Mutex::new(BTreeMap::new());

fn plan(scenario: &str, seed: u64, planted: Option<&'static str>) -> RunPlan {
    let scenario = find(scenario).expect("the scenario exists");
    RunPlan { scenario, seed, planted, log: false }
}

/// How the line begins with which an unoptimised build warns that it is slow.
const UNOPTIMISED: &str = "chaos: this binary is not optimised";

/// Runs the program in `directory`. Returns its exit code, and its output followed by its errors,
/// without the warning of an unoptimised build.
fn chaos_in(directory: &Path, words: &str) -> (i32, String) {
    let output = Command::new(CHAOS).args(words.split(' ')).current_dir(directory).output();
    let output = output.expect("the program starts");
    let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("is text");
    let lines = text.split_inclusive('\n').filter(|line| !line.starts_with(UNOPTIMISED));
    (output.status.code().expect("it exits"), lines.collect())
}

fn execute(plan: &RunPlan) -> RunJson {
    WORKERS.execute(plan, &Wanted::default()).expect("the program starts").to_json()
}

/// The result of a run without a planted bug, which is executed if necessary.
fn clean_run(scenario: &str, seed: u64) -> RunJson {
    let plan = plan(scenario, seed, None);
    let mut known = CLEAN.lock();
    let run = Arc::clone(known.entry((scenario.to_owned(), seed)).or_default());
    drop(known);
    run.get_or_init(|| execute(&plan)).clone()
}

/// The first violation in a run without a planted bug, with the command that replays the run.
fn first_violation(scenario: &str, seed: u64) -> Option<String> {
    let run = clean_run(scenario, seed);
    let violation = run.violations.first()?;
    Some(format!("{violation}\n{}", plan(scenario, seed, None).replay_command()))
}

/// Requires that these scenarios pass with these seeds, without a planted bug.
fn assert_no_violation(runs: Vec<(&str, u64)>) {
    let violations = on_all_cores(runs, |(scenario, seed)| first_violation(scenario, seed));
    let violations: Vec<_> = violations.into_iter().flatten().collect();
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

/// Applies `work` to all items in parallel, in any order.
fn on_all_cores<T: Send, R: Send>(items: Vec<T>, work: impl Fn(T) -> R + Sync) -> Vec<R> {
    let left = Mutex::new(items.into_iter());
    let next = || left.lock().next();
    thread::scope(|scope| {
        let worker = || std::iter::from_fn(next).map(&work).collect::<Vec<R>>();
        let workers: Vec<_> = (0..cores()).map(|_| scope.spawn(worker)).collect();
        workers
            .into_iter()
            .flat_map(|worker| worker.join().expect("none of them panicked"))
            .collect()
    })
}

fn cores() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}
