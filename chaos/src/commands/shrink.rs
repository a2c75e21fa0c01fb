//! `chaos shrink`: reduces a failing run, and writes the result as a scenario file.

use std::{
    fs::File,
    io::{self, Write as _},
    path::Path,
    process::ExitCode,
    sync::Arc,
    thread,
    time::Instant,
};

use anyhow::{Context as _, bail, ensure};
use indicatif::ProgressBar;
use mainstay_scenario::{Measure, ScenarioFile};

use super::summary;
use crate::{
    arguments::ShrinkArguments,
    checkers::Rule,
    output, panics,
    report::{RunSummary, Wanted, counted},
    run::{RunPlan, run},
    scenarios::{AnyScenario, FileScenario},
    shrink::{self, Candidate},
    worker_pool::WorkerPool,
};

/// More processes than the seeds of a candidate would wait.
const JOBS_MAX: usize = 8;

/// The seeds with which the result is run, to say how often it fails.
const RATE_SEEDS: u64 = 10;

/// What a shrunk run has to show again.
struct Failure {
    rule: Rule,
    /// With the rule of expectations: the value that was too high, and its bound.
    exceeded: Option<(Measure, u64)>,
}

impl Failure {
    fn is_in(&self, run: &RunSummary) -> bool {
        let is_exceeded = |(measure, bound)| run.measurements.get(&measure) > Some(&bound);
        // A step without an effect may precede it until that step is left out.
        let mut broken = run.violations.iter().filter(|it| it.rule != Rule::StepEffect);
        broken.next().is_some_and(|first| first.rule == self.rule)
            && self.exceeded.is_none_or(is_exceeded)
    }
}

#[expect(clippy::disallowed_methods, reason = "how long to search is a matter of real time")]
pub(crate) fn shrink(arguments: &ShrinkArguments) -> anyhow::Result<ExitCode> {
    let (plan, started) = (arguments.run.plan()?, Instant::now());
    let default = || format!("{}-{}-shrunk.toml", plan.scenario.name(), plan.seed).into();
    let path = arguments.into.clone().unwrap_or_else(default);
    ensure!(!path.exists(), "{} exists; remove it, or name another with --into", path.display());
    let (recorded, failure) = record(&plan)?;
    let (faults, rule) = (counted(recorded.faults.len() as u64, "fault"), failure.rule.as_str());
    output::print_line(format_args!("seed {} breaks {rule} after {faults}", plan.seed));

    let cores = thread::available_parallelism().map_or(1, usize::from);
    let jobs = arguments.jobs.map_or(cores.min(JOBS_MAX), usize::from);
    let processes = WorkerPool::new(std::env::current_exe().context("find this program")?, jobs);
    let (progress, mut error) = (ProgressBar::new_spinner(), None);
    let trial = |file: &ScenarioFile, seeds: &[u64]| {
        // As it will be read back.
        let scenario = read_back(&file.to_string(), &path).ok()?;
        seeds.chunks(jobs).take_while(|_seeds| started.elapsed() < arguments.duration).find_map(
            |seeds| {
                progress.inc(seeds.len() as u64);
                progress.set_message(format!(
                    "{} runs; trying {} faults",
                    progress.position(),
                    file.faults().count()
                ));
                let plans = seeds.iter().map(|seed| RunPlan {
                    scenario: scenario.clone(),
                    seed: *seed,
                    ..plan.clone()
                });
                let runs =
                    execute_all(&processes, plans).map_err(|cause| error = Some(cause)).ok()?;
                runs.iter().find(|run| failure.is_in(run)).map(|run| run.seed)
            },
        )
    };
    let shrunk = shrink::shrink(recorded, plan.seed, trial);
    progress.finish_and_clear();
    error.map_or(Ok(()), Err).context("start a process")?;
    let Some((shrunk, seed)) = shrunk else {
        bail!(
            "its faults as steps did not break {rule} again in {} runs, so no file was written; the \
             failure is rare, or needs something that is no step",
            progress.position()
        );
    };

    let summary =
        format!("breaks {rule}; shrunk from seed {} of {}", plan.seed, plan.scenario.name());
    let text = ScenarioFile { summary, ..shrunk.file() }.to_string();
    let plan = RunPlan { scenario: read_back(&text, &path)?, seed, ..plan };
    let text = format!("# {}\n{text}", plan.replay_command());
    let plan = RunPlan { scenario: read_back(&text, &path)?, ..plan };
    File::create_new(&path)
        .and_then(|mut file| file.write_all(text.as_bytes()))
        .with_context(|| format!("write {}", path.display()))?;
    let wanted = Wanted { picture: false, pages: Some(arguments.run.report.clone()) };
    let run = processes.execute(&plan, &wanted).context("start a process")?;
    let plans = (1..=RATE_SEEDS).map(|seed| RunPlan { seed, ..plan.clone() });
    let runs = execute_all(&processes, plans).context("start a process")?;
    output::print_line(format_args!(
        "wrote {} with {}, after {} runs in {} s; it fails with {} of {RATE_SEEDS} seeds",
        path.display(),
        counted(shrunk.faults.len() as u64, "fault"),
        progress.position(),
        started.elapsed().as_secs(),
        runs.iter().filter(|run| failure.is_in(run)).count()
    ));
    summary::failure(&run).into_iter().for_each(output::print_line);
    Ok(ExitCode::SUCCESS)
}

fn record(plan: &RunPlan) -> anyhow::Result<(Candidate, Failure)> {
    panics::keep();
    let run = run(plan.clone());
    let first = run.violations.first().context("this run breaks no rule, so nothing is shrunk")?;
    let mut recorded = Candidate::record(&run, first.at_us).context(
        "this scenario consists of an operator's actions at two sites, which are no steps",
    )?;
    let mut bounds = plan.scenario.bounds();
    bounds.retain(|_measure, _bound| first.rule == Rule::Expectation);
    let exceeded =
        bounds.into_iter().find(|(measure, bound)| run.measurements.get(measure) > Some(bound));
    ensure!(
        exceeded.is_some() || ![Rule::Expectation, Rule::StepEffect].contains(&first.rule),
        "the run fails for something that did not happen, which fewer faults cannot show: {first}"
    );
    recorded.base.bounds = exceeded.into_iter().collect();
    Ok((recorded, Failure { rule: first.rule, exceeded }))
}

fn read_back(text: &str, path: &Path) -> anyhow::Result<AnyScenario> {
    Ok(AnyScenario::File(Arc::new(FileScenario::at(path, ScenarioFile::parse(text, path)?))))
}

fn execute_all(
    processes: &WorkerPool,
    plans: impl Iterator<Item = RunPlan>,
) -> io::Result<Vec<RunSummary>> {
    thread::scope(|scope| {
        let execute =
            |plan: RunPlan| scope.spawn(move || processes.execute(&plan, &Wanted::default()));
        let threads: Vec<_> = plans.map(execute).collect();
        let panicked = |_panic| Err(io::Error::other("a thread panicked"));
        threads.into_iter().map(|thread| thread.join().unwrap_or_else(panicked)).collect()
    })
}
