//! A pool of worker processes that execute runs.
//!
//! The runs of one process must be sequential (see `cluster::task_ids`), so parallel runs need
//! several processes. Each is a `chaos worker`, which reads a request from a line of JSON on its
//! standard input, and responds with one.

use std::{
    collections::BTreeSet,
    io::{self, BufRead, BufReader, Write},
    os::unix::process::{CommandExt as _, ExitStatusExt as _},
    path::PathBuf,
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    sync::Arc,
};

use mainstay_tools::process::{Signal, send_signal};
use parking_lot::{Condvar, Mutex};
use serde::{Deserialize, Serialize};

use crate::{
    checkers::{Rule, Violation},
    output, planted_bugs,
    report::{RunSummary, Wanted},
    run::{RunPlan, run},
    scenarios::{self, AnyScenario, FileScenario},
};

/// A pool of worker processes. Threads wait if all of them are busy.
#[derive(Debug)]
pub struct WorkerPool {
    program: PathBuf,
    /// One element for each process that is not busy; `None` if the process has not been started.
    idle: Mutex<Vec<Option<WorkerProcess>>>,
    returned: Condvar,
    activity: Mutex<Activity>,
}

#[derive(Debug, Default)]
struct Activity {
    /// The ids of the processes that execute a run.
    busy: BTreeSet<u32>,
    is_stopped: bool,
}

impl WorkerPool {
    /// Creates a pool of at most `count` processes of `program`, which must be `chaos`.
    #[must_use]
    pub fn new(program: PathBuf, count: usize) -> Self {
        let idle = Mutex::new((0..count).map(|_place| None).collect());
        Self { program, idle, returned: Condvar::new(), activity: Mutex::default() }
    }

    /// Executes a run in the next free process. If the process dies, the run counts as a violation.
    ///
    /// # Errors
    /// If the process cannot be started; with [`io::ErrorKind::Interrupted`] if the pool was stopped.
    pub fn execute(&self, plan: &RunPlan, wanted: &Wanted) -> io::Result<RunSummary> {
        let process = self.take();
        self.run_on(process, plan, wanted)
    }

    /// Executes a run in a new process.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub fn execute_in_new_process(&self, plan: &RunPlan) -> io::Result<RunSummary> {
        drop(self.take());
        self.run_on(None, plan, &Wanted::default())
    }

    fn run_on(
        &self,
        process: Option<WorkerProcess>,
        plan: &RunPlan,
        wanted: &Wanted,
    ) -> io::Result<RunSummary> {
        let started = process.map_or_else(|| WorkerProcess::start(&self.program), Ok);
        let (process, response) = match started {
            Ok(mut process) => {
                match self.run_unless_stopped(&mut process, &Request::of(plan, wanted)) {
                    Ok(run) => (Some(process), Ok(run)),
                    Err(_stopped) if self.activity.lock().is_stopped => {
                        (None, Err(io::ErrorKind::Interrupted.into()))
                    }
                    Err(error) => (None, Ok(died(plan, &error))),
                }
            }
            Err(error) => (None, Err(error)),
        };
        self.idle.lock().push(process);
        self.returned.notify_one();
        response
    }

    fn run_unless_stopped(
        &self,
        process: &mut WorkerProcess,
        request: &Request,
    ) -> io::Result<RunSummary> {
        let pid = process.child.id();
        {
            let mut activity = self.activity.lock();
            if activity.is_stopped {
                return Err(io::ErrorKind::Interrupted.into());
            }
            activity.busy.insert(pid);
        }
        let response = process.run_on(request);
        self.activity.lock().busy.remove(&pid);
        // Ctrl-C reaches all processes of the terminal, and a worker may notice it before its parent.
        if response.is_err() && process.was_told_to_stop() {
            self.stop();
        }
        response
    }

    /// Kills the processes that execute a run, and starts no more runs. Returns whether the pool was
    /// stopped already.
    pub(crate) fn stop(&self) -> bool {
        let mut activity = self.activity.lock();
        for pid in &activity.busy {
            let _has_ended_already = send_signal(*pid, Signal::Kill);
        }
        std::mem::replace(&mut activity.is_stopped, true)
    }

    fn take(&self) -> Option<WorkerProcess> {
        let mut idle = self.idle.lock();
        loop {
            if let Some(process) = idle.pop() {
                return process;
            }
            self.returned.wait(&mut idle);
        }
    }
}

/// A worker process. It ends when this value is dropped.
#[derive(Debug)]
struct WorkerProcess {
    child: Child,
    requests: Option<ChildStdin>,
    responses: BufReader<ChildStdout>,
}

impl WorkerProcess {
    fn start(program: &PathBuf) -> io::Result<Self> {
        let mut child = Command::new(program)
            .arg0(output::program_name())
            .arg("worker")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let requests = child.stdin.take();
        let responses = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        Ok(Self { child, requests, responses: BufReader::new(responses) })
    }

    fn run_on(&mut self, request: &Request) -> io::Result<RunSummary> {
        let requests = self.requests.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        writeln!(requests, "{}", serde_json::to_string(request)?)?;
        let mut line = String::new();
        self.responses.read_line(&mut line)?;
        Ok(serde_json::from_str(&line)?)
    }

    /// Waits for the end of the process, and returns whether SIGINT or SIGTERM caused it.
    fn was_told_to_stop(&mut self) -> bool {
        drop(self.requests.take());
        let signal = self.child.wait().ok().and_then(|status| status.signal());
        [Signal::Interrupt, Signal::Terminate].iter().any(|stop| Some(stop.number()) == signal)
    }
}

impl Drop for WorkerProcess {
    fn drop(&mut self) {
        // The process ends when its standard input is closed.
        drop(self.requests.take());
        let _ = self.child.wait();
    }
}

/// The result of a run whose process died.
fn died(plan: &RunPlan, error: &io::Error) -> RunSummary {
    let what = format!("the process that carried it out ended: {error}");
    let violation = Violation { at_us: 0, rule: Rule::NodePanicked, node: None, what };
    RunSummary { violations: vec![violation], ..RunSummary::empty(plan) }
}

/// Executes the runs requested by `requests` until the end of the input, or until nobody reads the
/// responses.
///
/// # Errors
/// If a request cannot be read or parsed.
pub fn serve(requests: impl BufRead, mut responses: impl Write) -> io::Result<()> {
    for line in requests.lines() {
        let request: Request = serde_json::from_str(&line?)?;
        let plan = request.plan().ok_or_else(|| io::Error::other("unknown scenario or bug"))?;
        let response = serde_json::to_string(&RunSummary::of(run(plan), &request.wanted))?;
        if writeln!(responses, "{response}").and_then(|()| responses.flush()).is_err() {
            break;
        }
    }
    Ok(())
}

#[derive(Serialize, Deserialize)]
struct Request {
    scenario: String,
    /// `None` for a scenario in Rust.
    file: Option<FileScenario>,
    seed: u64,
    planted: Option<String>,
    wanted: Wanted,
}

impl Request {
    fn of(plan: &RunPlan, wanted: &Wanted) -> Self {
        Self {
            scenario: plan.scenario.name().to_owned(),
            file: plan.scenario.file().cloned(),
            seed: plan.seed,
            planted: plan.planted.map(str::to_owned),
            wanted: wanted.clone(),
        }
    }

    fn plan(&self) -> Option<RunPlan> {
        let scenario = match self.file.clone() {
            Some(file) => AnyScenario::File(Arc::new(file)),
            None => scenarios::find(&self.scenario)?,
        };
        let planted = match &self.planted {
            Some(name) => Some(planted_bugs::find(name)?.name),
            None => None,
        };
        Some(RunPlan { scenario, seed: self.seed, planted, log: false })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(name: &str, planted: Option<&'static str>) -> String {
        let scenario = scenarios::find(name).expect("it exists");
        let plan = RunPlan { scenario, seed: 7, planted, log: false };
        serde_json::to_string(&Request::of(&plan, &Wanted::default())).expect("is JSON")
    }

    #[test]
    fn a_request_is_decoded_as_it_was_encoded() {
        for (name, planted) in [("idle", None), ("site-failover", Some("forget-vote"))] {
            let sent = request(name, planted);
            let decoded: Request = serde_json::from_str(&sent).expect("it is understood");
            let again = Request::of(&decoded.plan().expect("is known"), &decoded.wanted);
            assert_eq!(serde_json::to_string(&again).expect("is JSON"), sent);
        }
    }

    #[test]
    fn a_request_with_an_unknown_scenario_or_bug_is_refused() {
        let unknown = request("idle", None).replace("idle", "nonsense");
        for text in ["steady 7".to_owned(), unknown, request("steady", Some("nonsense"))] {
            assert!(serve(text.as_bytes(), io::sink()).is_err(), "{text:?} was taken");
        }
    }
}
