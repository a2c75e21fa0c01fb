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
use mainstay_tools::scenario::{Measure, ScenarioFile};

use super::{progress::Progress, summary};
use crate::{
    arguments::ShrinkArguments,
    checkers::Rule,
    output, panics,
    report::{RunSummary, Wanted, counted},
    run::{RunPlan, run},
    scenarios::{AnyScenario, FileScenario},
    shrink::{self, Candidate, Repeated},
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
    fn repeated_in(&self, run: &RunSummary) -> Option<Repeated> {
        let has_all_effects =
            run.violations.iter().all(|violation| violation.rule != Rule::StepEffect);
        self.is_in(run).then_some(Repeated { seed: run.seed, has_all_effects })
    }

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
    let progress = Progress::start(None).context("show the progress")?;
    progress.set_activity("recording the run".to_owned());
    let (recorded, failure) = record(&plan)?;
    let (faults, rule) = (counted(recorded.faults.len() as u64, "fault"), failure.rule.as_str());
    progress.print_line(&format!("seed {} breaks {rule} after {faults}", plan.seed));

    let cores = thread::available_parallelism().map_or(1, usize::from);
    let jobs = arguments.jobs.map_or(cores.min(JOBS_MAX), usize::from);
    let processes = WorkerPool::new(
        mainstay_tools::process::program_path().context("find this program")?,
        jobs,
    );
    let (is_time_up, mut error) = (|| started.elapsed() >= arguments.duration, None);
    let trial = |file: &ScenarioFile, seeds: &[u64]| {
        // As it will be read back.
        let scenario = read_back(&file.to_string(), &path).ok()?;
        seeds.chunks(jobs).take_while(|_seeds| !is_time_up()).find_map(|seeds| {
            progress
                .set_activity(format!("trying {}", counted(file.faults().count() as u64, "fault")));
            let plans = seeds.iter().map(|seed| RunPlan {
                scenario: scenario.clone(),
                seed: *seed,
                ..plan.clone()
            });
            let runs = execute_all(&processes, plans).map_err(|cause| error = Some(cause)).ok()?;
            progress.add_runs(runs.len() as u64);
            runs.iter().find_map(|run| failure.repeated_in(run))
        })
    };
    let shrunk = shrink::shrink(recorded.clone(), plan.seed, trial);
    let (tried, was_cut_short) = (counted(progress.runs(), "run"), is_time_up());
    error.map_or(Ok(()), Err).context("start a process")?;
    let Some((shrunk, seed)) = shrunk.or(was_cut_short.then_some((recorded, plan.seed))) else {
        bail!(
            "its faults as steps did not break {rule} again in {tried}, so no file was written; the \
             failure is rare, or needs something that is no step"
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
    let verdict = if !was_cut_short {
        progress.set_activity("checking how often the result fails".to_owned());
        let plans = (1..=RATE_SEEDS).map(|seed| RunPlan { seed, ..plan.clone() });
        let runs = execute_all(&processes, plans).context("start a process")?;
        let failed = runs.iter().filter(|run| failure.is_in(run)).count();
        format!("it fails with {failed} of {RATE_SEEDS} seeds")
    } else if failure.is_in(&run) {
        "the time was up, so a longer --for may make it smaller".to_owned()
    } else {
        "the time was up before any seed repeated the failure with it, so try a longer --for"
            .to_owned()
    };
    drop(progress);
    let (faults, seconds) =
        (counted(shrunk.faults.len() as u64, "fault"), started.elapsed().as_secs());
    output::print_line(format_args!(
        "wrote {} with {faults}, after {tried} in {seconds} s; {verdict}",
        path.display()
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
