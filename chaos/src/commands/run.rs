//! `chaos run`: executes many runs, shows the progress, and prints each failed one.

use std::{
    process::ExitCode,
    sync::{Mutex, MutexGuard, PoisonError},
    thread,
    time::Instant,
};

use anyhow::{Context, bail};
use indicatif::{ProgressBar, ProgressStyle};

use super::{report_files::ReportFiles, run_list::RunList, summary};
use crate::{
    arguments::{PAGES_DEFAULT, RunArguments},
    output,
    report::Wanted,
    worker_pool::WorkerPool,
};

/// The most failed runs of one command that get a page.
const PAGES_MAX: usize = 1_000;

#[expect(clippy::disallowed_methods, reason = "how long it took is told to a person")]
pub(crate) fn run(arguments: &RunArguments) -> anyhow::Result<ExitCode> {
    let scenarios = arguments.scenarios()?;
    let files = Mutex::new(ReportFiles::create(arguments)?);
    let list = RunList::new(scenarios.clone(), arguments);
    let started = Instant::now();
    if let Some(duration) = arguments.duration {
        let (seconds, first) = (duration.as_secs(), list.first_seed());
        output::print_line(format_args!("runs begin for {seconds} s, with seeds from {first} on"));
    }
    let (progress, list) = (progress_bar(list.len()), Mutex::new(list));
    let program = std::env::current_exe().context("find this program")?;
    let processes = WorkerPool::new(program, usize::from(arguments.jobs));
    let work = || -> anyhow::Result<()> {
        loop {
            let Some((number, plan)) = lock(&list).start_next() else { return Ok(()) };
            let pages = arguments.report.clone().unwrap_or_else(|| PAGES_DEFAULT.into());
            let pages = (lock(&files).failed < PAGES_MAX).then_some(pages);
            let wanted = Wanted { picture: arguments.report.is_some(), pages };
            let started = Instant::now();
            progress.set_message(plan.scenario.name().to_owned());
            let run = processes.execute(&plan, &wanted).context("start a process")?;
            lock(&list).ended(&plan, started.elapsed());
            let failure = summary::failure(&run);
            // What is printed is in the files, too.
            lock(&files).add(number, run, started.elapsed())?;
            progress.inc(1);
            failure.into_iter().for_each(|text| progress.suspend(|| output::print_line(text)));
        }
    };
    thread::scope(|scope| {
        let workers: Vec<_> = (0..arguments.jobs).map(|_job| scope.spawn(work)).collect();
        workers.into_iter().try_for_each(|worker| match worker.join() {
            Ok(outcome) => outcome,
            Err(_panic) => bail!("a thread that talks to a process panicked"),
        })
    })?;
    progress.finish_and_clear();
    let (list, mut files) = (lock(&list), lock(&files));
    let runs =
        summary::Runs { scenarios: &scenarios, runs: files.runs(), left_out: list.left_out() };
    output::print_line(runs.summary(started.elapsed(), arguments.counters));
    files.write(true)?;
    Ok(if files.failed > 0 { ExitCode::from(1) } else { ExitCode::SUCCESS })
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn progress_bar(runs: Option<u64>) -> ProgressBar {
    let (bar, template) = match runs {
        Some(runs) => (ProgressBar::new(runs), "{bar:30} {pos}/{len} runs, {eta} left; {msg}"),
        None => (ProgressBar::new_spinner(), "{spinner} {pos} runs in {elapsed}; {msg}"),
    };
    match ProgressStyle::with_template(template) {
        Ok(style) => bar.with_style(style),
        Err(_unreadable) => bar,
    }
}
