//! Runs a command so that every process that it starts can be ended, also if this program is killed.
//!
//! A supervisor stands between this program and the command: the same executable under another
//! name. It adopts the command's orphans, so the tree stays whole, and it exits only when the tree
//! is empty. It kills the tree when this program dies, and this program does if the supervisor
//! dies.
//!
//! The command stays in this program's process group, so the terminal, Ctrl-C and Ctrl-Z work as
//! without a supervisor. A group of its own would also not hold processes that make yet another one.
//! The supervisor leaves the session, and so survives a signal to the whole group.
//!
//! Only Linux tells a process of orphans and of its parent's death. Elsewhere the tree is the
//! command alone.

use std::{
    env,
    ffi::{OsStr, OsString},
    io::{self, ErrorKind},
    os::unix::process::{ExitStatusExt as _, parent_id},
    path::PathBuf,
    process::{self, ExitCode, ExitStatus},
    time::Duration,
};

use clap::ValueEnum as _;
use mainstay_tools::process::{
    ReapResult, Signal, adopt_orphans, descendants, die_with_parent, leave_session, on_one_thread,
    program_path, reap, send_signal, signal_at_parent_death,
};
use mainstay_world::{Instant, sleep, sleep_until, timeout};
use tokio::{
    process::{Child, Command},
    signal::unix::{SignalKind, signal},
};

use crate::{
    output::{Output, error_report::note},
    signals::Signals,
};

/// The name under which the executable is a supervisor. It lacks the program's name, so that
/// `killall mainstay` leaves the supervisor to clean up.
const SUPERVISOR: &str = "lock-supervisor";

/// The signals that end programs. The supervisor passes them on to the command.
pub(crate) const ENDING: [Signal; 3] = [Signal::Interrupt, Signal::Terminate, Signal::HangUp];

/// The signals that make the supervisor send SIGTERM or SIGKILL to the whole tree.
const TERMINATE_TREE: Signal = Signal::User1;
const KILL_TREE: Signal = Signal::User2;

/// The time from SIGTERM to SIGKILL for the processes that outlive the command.
const GRACE: Duration = Duration::from_secs(10);

/// The interval at which SIGKILL is repeated: a process may have started another one meanwhile.
const KILL_INTERVAL: Duration = Duration::from_millis(50);

/// How long [`ProcessTree::stop`] waits for killed processes.
const KILLED_WAIT: Duration = Duration::from_secs(5);

/// The exit codes of shells for a command that does not exist or cannot be executed.
const NOT_FOUND: u8 = 127;
const NOT_EXECUTABLE: u8 = 126;

/// Added to the number of the signal that ended a command, as in shells.
const BY_SIGNAL: i32 = 128;

/// A running command with all its descendants.
pub(crate) struct ProcessTree {
    supervisor: Child,
    /// Processes that this one has inherited through `exec`; they are not the command's.
    inherited: Vec<u32>,
}

impl ProcessTree {
    /// Starts the command `words`. The calling thread must live as long as the process.
    pub(crate) fn start(
        words: &[OsString],
        variables: &[(&str, &OsStr)],
        output: Output,
    ) -> io::Result<Self> {
        adopt_orphans();
        let inherited = descendants(process::id(), &[]);
        let supervisor = Command::new(own_program()?)
            .arg0(SUPERVISOR)
            .args([process::id().to_string(), format!("{output:?}")])
            .args(words)
            .envs(variables.iter().copied())
            .spawn()?;
        Ok(Self { supervisor, inherited })
    }

    /// Sends one of [`ENDING`] to the command.
    pub(crate) fn signal(&self, signal: Signal) {
        signal_all(self.supervisor.id(), signal);
    }

    /// Waits until no process is left, and returns the command's exit code. Cancel-safe.
    pub(crate) async fn wait(&mut self) -> io::Result<u8> {
        let status = self.supervisor.wait().await?;
        // A supervisor that was killed has left the tree to this process.
        while status.signal().is_some() {
            while let ReapResult::Ended(..) = reap() {}
            let orphans = descendants(process::id(), &self.inherited);
            if orphans.is_empty() {
                break;
            }
            signal_all(orphans, Signal::Kill);
            sleep(KILL_INTERVAL).await;
        }
        Ok(code(status))
    }

    /// Sends SIGTERM to all processes, and SIGKILL after `patience`. Returns whether all have ended.
    pub(crate) async fn stop(&mut self, patience: Duration) -> io::Result<bool> {
        for (signal, wait) in [(TERMINATE_TREE, patience), (KILL_TREE, KILLED_WAIT)] {
            self.signal(signal);
            if let Ok(ended) = timeout(wait, self.wait()).await {
                return ended.map(|_code| true);
            }
        }
        Ok(false)
    }
}

/// This program, also if its file was replaced meanwhile by an upgrade.
pub(crate) fn own_program() -> io::Result<PathBuf> {
    let running = PathBuf::from("/proc/self/exe");
    if running.exists() { Ok(running) } else { program_path() }
}

/// Runs the supervisor, if this process was started as one.
pub(crate) fn run_supervisor() -> Option<ExitCode> {
    let mut words = env::args_os();
    words.next().filter(|name| name == SUPERVISOR)?;
    let parent = words.next()?.to_str()?.parse().ok()?;
    let output = Output::from_str(words.next()?.to_str()?, true).ok()?;
    let program = words.next()?;
    let mut command = Command::new(&program);
    command.args(words);
    let code = on_one_thread(supervise(parent, command)).flatten().unwrap_or_else(|error| {
        note(&format!("error: {} cannot be run: {error}", program.display()), output);
        if error.kind() == ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE }
    });
    Some(ExitCode::from(code))
}

/// Runs the command until its tree is empty; returns its exit code. Fails only if it was not
/// started.
async fn supervise(parent: u32, mut command: Command) -> io::Result<u8> {
    let mut signals = Signals::new(&[&ENDING[..], &[TERMINATE_TREE, KILL_TREE]].concat())?;
    let mut child_ended = signal(SignalKind::child())?;
    adopt_orphans();
    signal_at_parent_death(KILL_TREE);
    if parent_id() != parent {
        return Err(io::Error::other("the program that wanted it has ended"));
    }
    die_with_parent(&mut command);
    let command = command.as_std_mut().spawn()?.id();
    leave_session();

    let mut status = None;
    // Set once the tree is being ended.
    let mut kill_at: Option<Instant> = None;
    loop {
        match reap() {
            ReapResult::Ended(pid, ended) => {
                status = status.or((pid == command).then_some(ended));
                continue;
            }
            ReapResult::NoChildren => return Ok(status.map_or(u8::MAX, code)),
            ReapResult::Running => {}
        }
        // The id of a command that has ended may belong to another process by now.
        let running = status.is_none().then_some(command);
        if running.is_none() && kill_at.is_none() {
            signal_tree(running, Signal::Terminate);
            kill_at = Some(Instant::now() + GRACE);
        }
        tokio::select! {
            _ = child_ended.recv() => {}
            () = sleep_until(kill_at.unwrap_or_else(Instant::now)), if kill_at.is_some() => {
                signal_tree(running, Signal::Kill);
                kill_at = Some(Instant::now() + KILL_INTERVAL);
            }
            signal = signals.next() => match signal {
                KILL_TREE => kill_at = Some(Instant::now()),
                TERMINATE_TREE if kill_at.is_some() => {}
                TERMINATE_TREE => {
                    signal_tree(running, Signal::Terminate);
                    kill_at = Some(Instant::now() + GRACE);
                }
                other => signal_all(running, other),
            },
        }
    }
}

/// Signals parents before their children, so that a script does not go on to its next step.
fn signal_tree(command: Option<u32>, signal: Signal) {
    let others = descendants(process::id(), &[]).into_iter().filter(|pid| Some(*pid) != command);
    signal_all(command.into_iter().chain(others), signal);
}

fn signal_all(processes: impl IntoIterator<Item = u32>, signal: Signal) {
    for pid in processes {
        // It may have ended by itself. One of another user is waited for.
        let _gone = send_signal(pid, signal);
    }
}

/// The exit code of a command as shells report it.
fn code(status: ExitStatus) -> u8 {
    let code = status.code().or_else(|| Some(BY_SIGNAL + status.signal()?));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exit_code_of_a_command_follows_the_shell_convention() {
        assert_eq!(code(ExitStatus::from_raw(3 << 8)), 3);
        assert_eq!(code(ExitStatus::from_raw(libc::SIGKILL)), 137);
    }
}
