//! A pool of worker processes that execute runs.
//!
//! The runs of one process must be sequential (see `cluster::task_ids`), so parallel runs need
//! several processes. Each is a `chaos worker`, which reads a request from a line on its standard
//! input and answers with a line of JSON.

use std::{
    collections::BTreeMap,
    io::{self, BufRead, BufReader, Write},
    path::PathBuf,
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
};

use crate::{
    planted_bugs,
    run::{Plan, RunJson, run},
    scenarios,
};

/// A pool of worker processes. Threads wait if all of them are busy.
#[derive(Debug)]
pub struct Processes {
    program: PathBuf,
    /// One element for each process that is not busy; `None` if the process has not been started.
    idle: Mutex<Vec<Option<Process>>>,
    returned: Condvar,
}

impl Processes {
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
    pub fn carry_out(&self, plan: &Plan) -> io::Result<RunJson> {
        let process = self.take();
        self.ask(process, plan)
    }

    /// Executes a run in a new process.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub fn carry_out_afresh(&self, plan: &Plan) -> io::Result<RunJson> {
        drop(self.take());
        self.ask(None, plan)
    }

    fn ask(&self, process: Option<Process>, plan: &Plan) -> io::Result<RunJson> {
        let started = process.map_or_else(|| Process::start(&self.program), Ok);
        let (process, answer) = match started {
            Ok(mut process) => match process.ask(plan) {
                Ok(run) => (Some(process), Ok(run)),
                Err(error) => (None, Ok(died(plan, &error))),
            },
            Err(error) => (None, Err(error)),
        };
        self.idle().push(process);
        self.returned.notify_one();
        answer
    }

    fn take(&self) -> Option<Process> {
        let mut idle = self.idle();
        loop {
            if let Some(process) = idle.pop() {
                return process;
            }
            idle = self.returned.wait(idle).unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Option<Process>>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A worker process. It ends when this value is dropped.
#[derive(Debug)]
struct Process {
    child: Child,
    questions: Option<ChildStdin>,
    answers: BufReader<ChildStdout>,
}

impl Process {
    fn start(program: &PathBuf) -> io::Result<Self> {
        let mut child = Command::new(program)
            .arg("worker")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let questions = child.stdin.take();
        let answers = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        Ok(Self { child, questions, answers: BufReader::new(answers) })
    }

    fn ask(&mut self, plan: &Plan) -> io::Result<RunJson> {
        let questions = self.questions.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        writeln!(questions, "{}", question(plan))?;
        let mut line = String::new();
        self.answers.read_line(&mut line)?;
        Ok(serde_json::from_str(&line)?)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process ends when its standard input is closed.
        drop(self.questions.take());
        let _ = self.child.wait();
    }
}

/// The result of a run whose process died.
fn died(plan: &Plan, error: &io::Error) -> RunJson {
    RunJson {
        longest_recovery_ms: None,
        scenario: plan.scenario.name.to_owned(),
        seed: plan.seed,
        trace_hash: String::new(),
        violations: vec![format!("the process that carried it out ended: {error}")],
        coverage: BTreeMap::new(),
    }
}

/// Executes the runs requested by `questions` until the end of the input.
///
/// # Errors
/// If a request cannot be read or parsed, or an answer cannot be written.
pub fn answer(questions: impl BufRead, mut answers: impl Write) -> io::Result<()> {
    for line in questions.lines() {
        let line = line?;
        let plan = plan(&line).ok_or_else(|| {
            io::Error::other(format!("a question is SCENARIO SEED BUG, not {line:?}"))
        })?;
        serde_json::to_writer(&mut answers, &run(plan).to_json())?;
        writeln!(answers)?;
        answers.flush()?;
    }
    Ok(())
}

/// Means "no planted bug" in a request.
const NO_BUG: &str = "-";

fn question(plan: &Plan) -> String {
    format!("{} {} {}", plan.scenario.name, plan.seed, plan.planted.unwrap_or(NO_BUG))
}

fn plan(question: &str) -> Option<Plan> {
    let mut words = question.split(' ');
    let scenario = scenarios::find(words.next()?)?;
    let seed = words.next()?.parse().ok()?;
    let planted = match words.next()? {
        NO_BUG => None,
        name => Some(planted_bugs::find(name)?.name),
    };
    words.next().is_none().then_some(Plan { scenario, seed, planted, log: false })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_decoded_as_it_was_encoded() {
        let scenario = scenarios::find("steady").expect("it exists");
        for planted in [None, Some("forget-vote")] {
            let asked = Plan { scenario, seed: 7, planted, log: false };
            let understood = plan(&question(&asked)).expect("it is understood");
            assert_eq!(question(&understood), question(&asked));
            assert_eq!(understood.planted, planted);
        }
    }

    #[test]
    fn a_request_with_an_unknown_scenario_or_bug_is_refused() {
        for text in ["steady", "steady 7", "steady x -", "nonsense 7 -", "steady 7 nonsense"] {
            assert!(answer(text.as_bytes(), io::sink()).is_err(), "{text:?} was taken");
        }
    }
}
