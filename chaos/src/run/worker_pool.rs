//! A pool of worker processes that execute runs.
//!
//! The runs of one process must be sequential (see `cluster::task_ids`), so parallel runs need
//! several processes. Each is a `chaos worker`, which reads a request from a line on its standard
//! input and responds with a line of JSON.

use std::{
    collections::BTreeMap,
    io::{self, BufRead, BufReader, Write},
    path::PathBuf,
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
};

use crate::{
    planted_bugs,
    run::{RunJson, RunPlan, run},
    scenarios,
};

/// A pool of worker processes. Threads wait if all of them are busy.
#[derive(Debug)]
pub struct WorkerPool {
    program: PathBuf,
    /// One element for each process that is not busy; `None` if the process has not been started.
    idle: Mutex<Vec<Option<WorkerProcess>>>,
    returned: Condvar,
}

impl WorkerPool {
    /// Creates a pool of at most `count` processes of `program`, which must be `chaos`.
    #[must_use]
    pub fn new(program: PathBuf, count: usize) -> Self {
        let idle = Mutex::new((0..count).map(|_place| None).collect());
        Self { program, idle, returned: Condvar::new() }
    }

    /// Executes a run in the next free process. If the process dies, the run counts as a violation.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub fn execute(&self, plan: &RunPlan) -> io::Result<RunJson> {
        let process = self.take();
        self.run_on(process, plan)
    }

    /// Executes a run in a new process.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub fn execute_in_new_process(&self, plan: &RunPlan) -> io::Result<RunJson> {
        drop(self.take());
        self.run_on(None, plan)
    }

    fn run_on(&self, process: Option<WorkerProcess>, plan: &RunPlan) -> io::Result<RunJson> {
        let started = process.map_or_else(|| WorkerProcess::start(&self.program), Ok);
        let (process, response) = match started {
            Ok(mut process) => match process.run_on(plan) {
                Ok(run) => (Some(process), Ok(run)),
                Err(error) => (None, Ok(died(plan, &error))),
            },
            Err(error) => (None, Err(error)),
        };
        self.idle().push(process);
        self.returned.notify_one();
        response
    }

    fn take(&self) -> Option<WorkerProcess> {
        let mut idle = self.idle();
        loop {
            if let Some(process) = idle.pop() {
                return process;
            }
            idle = self.returned.wait(idle).unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Option<WorkerProcess>>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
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
            .arg("worker")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let requests = child.stdin.take();
        let responses = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        Ok(Self { child, requests, responses: BufReader::new(responses) })
    }

    fn run_on(&mut self, plan: &RunPlan) -> io::Result<RunJson> {
        let requests = self.requests.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        writeln!(requests, "{}", encode_request(plan))?;
        let mut line = String::new();
        self.responses.read_line(&mut line)?;
        Ok(serde_json::from_str(&line)?)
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
fn died(plan: &RunPlan, error: &io::Error) -> RunJson {
    RunJson {
        longest_recovery_ms: None,
        scenario: plan.scenario.name.to_owned(),
        seed: plan.seed,
        trace_hash: String::new(),
        violations: vec![format!("the process that carried it out ended: {error}")],
        coverage: BTreeMap::new(),
    }
}

/// Executes the runs requested by `requests` until the end of the input.
///
/// # Errors
/// If a request cannot be read or parsed, or a response cannot be written.
pub fn serve(requests: impl BufRead, mut responses: impl Write) -> io::Result<()> {
    for line in requests.lines() {
        let line = line?;
        let plan = plan(&line).ok_or_else(|| {
            io::Error::other(format!("a question is SCENARIO SEED BUG, not {line:?}"))
        })?;
        serde_json::to_writer(&mut responses, &run(plan).to_json())?;
        writeln!(responses)?;
        responses.flush()?;
    }
    Ok(())
}

/// Means "no planted bug" in a request.
const NO_BUG: &str = "-";

fn encode_request(plan: &RunPlan) -> String {
    format!("{} {} {}", plan.scenario.name, plan.seed, plan.planted.unwrap_or(NO_BUG))
}

fn plan(encode_request: &str) -> Option<RunPlan> {
    let mut words = encode_request.split(' ');
    let scenario = scenarios::find(words.next()?)?;
    let seed = words.next()?.parse().ok()?;
    let planted = match words.next()? {
        NO_BUG => None,
        name => Some(planted_bugs::find(name)?.name),
    };
    words.next().is_none().then_some(RunPlan { scenario, seed, planted, log: false })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_decoded_as_it_was_encoded() {
        let scenario = scenarios::find("steady").expect("it exists");
        for planted in [None, Some("forget-vote")] {
            let sent = RunPlan { scenario, seed: 7, planted, log: false };
            let decoded = plan(&encode_request(&sent)).expect("it is understood");
            assert_eq!(encode_request(&decoded), encode_request(&sent));
            assert_eq!(decoded.planted, planted);
        }
    }

    #[test]
    fn a_request_with_an_unknown_scenario_or_bug_is_refused() {
        for text in ["steady", "steady 7", "steady x -", "nonsense 7 -", "steady 7 nonsense"] {
            assert!(serve(text.as_bytes(), io::sink()).is_err(), "{text:?} was taken");
        }
    }
}
