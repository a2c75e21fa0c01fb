//! `chaos run`: executes many runs, shows the progress, and prints each failed one.

use std::{io, process::ExitCode, thread, time::Instant};

use anyhow::{Context, bail};
use parking_lot::Mutex;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::mpsc,
};

use super::{progress::Progress, report_files::ReportFiles, run_list::RunList, summary};
use crate::{
    arguments::{PAGES_DEFAULT, RunArguments},
    output,
    report::Wanted,
    scenarios::AnyScenario,
    worker_pool::WorkerPool,
};

/// The most failed runs of one command that get a page.
const PAGES_MAX: usize = 1_000;

/// The exit codes by which a shell reports SIGINT and SIGTERM.
const INTERRUPTED: u8 = 130;
const TERMINATED: u8 = 143;

/// What the threads of one command share. Each thread keeps one worker process busy.
struct Runner<'a> {
    arguments: &'a RunArguments,
    list: Mutex<RunList>,
    files: Mutex<ReportFiles<'a>>,
    processes: WorkerPool,
    progress: Progress,
}

#[expect(clippy::disallowed_methods, reason = "how long it took is told to a person")]
pub(crate) fn run(arguments: &RunArguments) -> anyhow::Result<ExitCode> {
    let scenarios = arguments.scenarios()?;
    scenarios.iter().for_each(AnyScenario::print_warnings);
    let files = ReportFiles::create(arguments, &scenarios)?;
    let (list, started) = (RunList::new(scenarios.clone(), arguments), Instant::now());
    if let Some(duration) = arguments.duration {
        let (seconds, first) = (duration.as_secs(), list.first_seed());
        output::print_line(format_args!("runs begin for {seconds} s, with seeds from {first} on"));
    }
    let program = mainstay_tools::process::program_path().context("find this program")?;
    let runner = Runner {
        arguments,
        progress: Progress::start(list.len()).context("show the progress")?,
        list: Mutex::new(list),
        files: Mutex::new(files),
        processes: WorkerPool::new(program, usize::from(arguments.jobs)),
    };
    let signal_code = runner.run_all()?;
    drop(runner.progress);
    let mut files = runner.files.lock();
    let runs = summary::Runs {
        scenarios: &scenarios,
        runs: files.runs(),
        not_run: &files.not_run,
        was_interrupted: signal_code.is_some(),
    };
    output::print_line(runs.summary(started.elapsed(), arguments.counters));
    files.write(true)?;
    Ok(ExitCode::from(signal_code.unwrap_or(u8::from(files.failed > 0))))
}

impl Runner<'_> {
    /// Returns the exit code for a signal, if one has ended the runs early.
    fn run_all(&self) -> anyhow::Result<Option<u8>> {
        let (running, all_ended) = mpsc::channel(1);
        thread::scope(|scope| {
            let spawn = |running: mpsc::Sender<()>| {
                scope.spawn(move || {
                    let _until_this_thread_ends = running;
                    self.work()
                })
            };
            let threads: Vec<_> =
                vec![running; self.arguments.jobs.into()].into_iter().map(spawn).collect();
            let signal_code = mainstay_tools::process::on_one_thread(wait_for_signal(all_ended));
            let signal_code = signal_code.flatten().context("listen for signals");
            // A signal from the terminal may have reached a worker first.
            let was_stopped = self.processes.stop();
            for thread in threads {
                let Ok(outcome) = thread.join() else {
                    bail!("a thread that talks to a process panicked")
                };
                outcome?;
            }
            Ok(signal_code?.or(was_stopped.then_some(INTERRUPTED)))
        })
    }

    /// Executes one run after the other, until none is left or the processes are stopped.
    #[expect(clippy::disallowed_methods, reason = "the time limit is shared by real time")]
    fn work(&self) -> anyhow::Result<()> {
        loop {
            let Some((number, plan)) = self.list.lock().start_next() else { return Ok(()) };
            let failed = self.files.lock().failed;
            let pages = self.arguments.report.clone().unwrap_or_else(|| PAGES_DEFAULT.into());
            let wanted = Wanted {
                picture: self.arguments.report.is_some(),
                pages: (failed < PAGES_MAX).then_some(pages),
            };
            self.progress
                .set_activity(format!("{failed} failed; running {}", plan.scenario.name()));
            let started = Instant::now();
            let run = match self.processes.execute(&plan, &wanted) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(()),
                run => run.context("start a process")?,
            };
            self.list.lock().ended(&plan, started.elapsed());
            let failure = summary::failure(&run);
            // What is printed is in the files, too.
            self.files.lock().add(number, run, started.elapsed())?;
            self.progress.add_runs(1);
            failure.iter().for_each(|text| self.progress.print_line(text));
        }
    }
}

/// Waits for a signal and returns its exit code, or until all senders are dropped.
async fn wait_for_signal(mut all_ended: mpsc::Receiver<()>) -> io::Result<Option<u8>> {
    let (mut interrupt, mut terminate) =
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    Ok(tokio::select! {
        biased;
        _ = interrupt.recv() => Some(INTERRUPTED),
        _ = terminate.recv() => Some(TERMINATED),
        _ = all_ended.recv() => None,
    })
}
