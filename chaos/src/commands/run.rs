//! `chaos run`: executes many runs, shows the progress, and prints one line for each failed seed.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{BufWriter, Write},
    path::Path,
    process::{Command, ExitCode, Stdio},
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;

use super::run_list::RunList;
use crate::{
    arguments::RunArguments,
    output, panics,
    report::{BuildInfo, Report, junit},
    run::{RunJson, RunPlan, SIMULATED_MS, run as execute, worker_pool::WorkerPool},
};

/// The JSON document of `--json`.
#[derive(Serialize)]
struct RunsJson<'a> {
    commit: String,
    toolchain: &'static str,
    runs: Vec<&'a RunJson>,
}

#[expect(clippy::disallowed_methods, reason = "how long it took is told to a person")]
pub(crate) fn run(arguments: &RunArguments) -> anyhow::Result<ExitCode> {
    if arguments.report.is_some() && arguments.jobs > 1 {
        bail!("a report needs the whole of each run: use --report without --jobs");
    }
    // The files are created before the runs, so that an invalid path is reported at once.
    let json = arguments.json.as_deref().map(create).transpose()?;
    let junit = arguments.junit.as_deref().map(create).transpose()?;
    if let Some(directory) = &arguments.report {
        std::fs::create_dir_all(directory)
            .with_context(|| format!("create {}", directory.display()))?;
    }
    let run_list = RunList::new(arguments);
    let started = Instant::now();
    if let Some(duration) = arguments.duration {
        let (seconds, first) = (duration.as_secs(), run_list.first_seed());
        output::print_line(format_args!("runs begin for {seconds} s, with seeds from {first} on"));
    }
    let progress = progress_bar(run_list.len());
    let cases = if let Some(directory) = &arguments.report {
        let mut page = Report::new(build_info());
        let cases = one_by_one(&run_list, &progress, &mut page);
        page.write(directory)?;
        cases
    } else {
        in_processes(&run_list, arguments.jobs, &progress)?
    };
    progress.finish_and_clear();
    let failed = cases.iter().filter(|case| !case.run.violations.is_empty()).count();
    summarise(&cases, failed, started.elapsed());
    if let Some(mut file) = json {
        let runs = cases.iter().map(|case| &case.run).collect();
        let runs = RunsJson { commit: commit(), toolchain: env!("CHAOS_TOOLCHAIN"), runs };
        serde_json::to_writer(&mut file, &runs).context("write the runs as JSON")?;
        file.flush().context("write the runs as JSON")?;
    }
    if let Some(mut file) = junit {
        junit::write(&mut file, &cases).context("write the runs as JUnit XML")?;
        file.flush().context("write the runs as JUnit XML")?;
    }
    Ok(if failed > 0 { ExitCode::from(1) } else { ExitCode::SUCCESS })
}

fn create(path: &Path) -> anyhow::Result<BufWriter<File>> {
    let file = File::create(path).with_context(|| format!("create {}", path.display()))?;
    Ok(BufWriter::new(file))
}

/// Executes the runs in this process, which the HTML report needs because it uses their timelines.
#[expect(clippy::disallowed_methods, reason = "how long it took is told to a person")]
fn one_by_one(
    run_list: &RunList,
    progress: &ProgressBar,
    page: &mut Report,
) -> Vec<junit::JunitTestCase> {
    panics::keep();
    let mut cases = Vec::new();
    while let Some(plan) = run_list.get(cases.len()) {
        let started = Instant::now();
        let report = execute(plan);
        cases.push(report_run(&plan, report.to_json(), started.elapsed(), progress));
        page.add(report.into());
    }
    cases
}

fn build_info() -> BuildInfo {
    BuildInfo { commit: commit(), toolchain: env!("CHAOS_TOOLCHAIN").to_owned() }
}

/// Distributes the runs to worker processes. The results are returned in the order of the runs.
#[expect(clippy::disallowed_methods, reason = "how long it took is told to a person")]
fn in_processes(
    run_list: &RunList,
    jobs: u16,
    progress: &ProgressBar,
) -> anyhow::Result<Vec<junit::JunitTestCase>> {
    let program = std::env::current_exe().context("find this program")?;
    let processes = WorkerPool::new(program, usize::from(jobs));
    let next = AtomicUsize::new(0);
    let cases: Mutex<BTreeMap<usize, junit::JunitTestCase>> = Mutex::default();
    let work = || -> anyhow::Result<()> {
        loop {
            let at = next.fetch_add(1, Ordering::Relaxed);
            let Some(plan) = run_list.get(at) else { return Ok(()) };
            let started = Instant::now();
            let run = processes.execute(&plan).context("start a process")?;
            let case = report_run(&plan, run, started.elapsed(), progress);
            cases.lock().unwrap_or_else(PoisonError::into_inner).insert(at, case);
        }
    };
    thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs).map(|_job| scope.spawn(work)).collect();
        workers.into_iter().try_for_each(|worker| match worker.join() {
            Ok(outcome) => outcome,
            Err(_panic) => bail!("a thread that talks to a process panicked"),
        })
    })?;
    let cases = cases.into_inner().unwrap_or_else(PoisonError::into_inner);
    Ok(cases.into_values().collect())
}

/// Reports a completed run.
fn report_run(
    plan: &RunPlan,
    run: RunJson,
    took: Duration,
    progress: &ProgressBar,
) -> junit::JunitTestCase {
    progress.inc(1);
    let replay = plan.replay_command();
    if let Some(first) = run.violations.first() {
        let line = format_args!("FAILED {first}\n       {replay}").to_string();
        progress.suspend(|| output::print_line(line));
    }
    junit::JunitTestCase { run, replay, took }
}

fn summarise(cases: &[junit::JunitTestCase], failed: usize, took: Duration) {
    let mut coverage: BTreeMap<&str, u64> = BTreeMap::new();
    for (name, count) in cases.iter().flat_map(|case| &case.run.coverage) {
        *coverage.entry(name).or_insert(0) += count;
    }
    let simulated_ms = coverage.remove(SIMULATED_MS).unwrap_or(0);
    let seen: Vec<_> = coverage.iter().map(|(name, count)| format!("{name} {count}")).collect();
    let (runs, seen) = (cases.len(), seen.join(", "));
    output::print_line(format_args!("{runs} runs, {failed} with violations; {seen}"));
    let (simulated_s, took_s) = (simulated_ms / 1_000, took.as_secs_f64());
    output::print_line(format_args!("{simulated_s} s of simulated time in {took_s:.1} s"));
}

fn progress_bar(runs: Option<u64>) -> ProgressBar {
    let (bar, template) = match runs {
        Some(runs) => (ProgressBar::new(runs), "{wide_bar} {pos}/{len} runs, {eta} left"),
        None => (ProgressBar::new_spinner(), "{spinner} {pos} runs in {elapsed}"),
    };
    match ProgressStyle::with_template(template) {
        Ok(style) => bar.with_style(style),
        Err(_unreadable) => bar,
    }
}

/// The commit of the working tree, or `unknown`.
fn commit() -> String {
    let output = Command::new("git")
        .args(["-C", env!("CARGO_MANIFEST_DIR"), "rev-parse", "HEAD"])
        .stderr(Stdio::null())
        .output();
    let commit = output.ok().and_then(|output| String::from_utf8(output.stdout).ok());
    commit
        .map(|text| text.trim().to_owned())
        .filter(|text| !text.is_empty())
        .unwrap_or_else(|| "unknown".to_owned())
}
