//! A process of the program under test.
//!
//! Its output goes to files. It is killed when its handle is dropped, and on Linux also when the
//! thread that started it ends, however the test ends. So it must be started on the thread of the
//! test.

use std::{
    ffi::OsStr,
    fmt,
    fs::{File, OpenOptions},
    mem::MaybeUninit,
    os::unix::process::ExitStatusExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::LazyLock,
};

use crate::wait::until;

/// The signals that tests send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Signal {
    /// SIGKILL: end immediately.
    Kill,
    /// SIGTERM: shut down.
    Terminate,
    /// SIGHUP: reload; the stalling node diverges.
    HangUp,
    /// SIGSTOP: pause.
    Stop,
    /// SIGCONT: resume.
    Continue,
}

/// A running process.
#[derive(Debug)]
pub struct Process {
    child: Child,
    /// The command line, for messages.
    args: String,
    stdout: PathBuf,
    stderr: PathBuf,
}

impl Process {
    /// Starts `program` with `arguments`. Its output is appended to the two files.
    ///
    /// # Panics
    /// If it cannot be started.
    #[must_use]
    pub fn start<S: AsRef<OsStr>>(
        program: &Path,
        arguments: impl IntoIterator<Item = S>,
        stdout: &Path,
        stderr: &Path,
    ) -> Self {
        Self::start_with_input(program, arguments, Stdio::null(), stdout, stderr)
    }

    /// Like [`Self::start`], with a standard input.
    ///
    /// # Panics
    /// If it cannot be started.
    #[must_use]
    pub fn start_with_input<S: AsRef<OsStr>>(
        program: &Path,
        arguments: impl IntoIterator<Item = S>,
        input: impl Into<Stdio>,
        stdout: &Path,
        stderr: &Path,
    ) -> Self {
        let mut command = dying_with_this_thread(program);
        command.args(arguments).stdin(input).stdout(append_to(stdout)).stderr(append_to(stderr));
        let args = format!("{command:?}");
        // The environment of the tests may contain variables for another cluster.
        for (name, _value) in std::env::vars_os() {
            if name.as_encoded_bytes().starts_with(b"MAINSTAY_") {
                command.env_remove(name);
            }
        }
        let child = command
            .spawn()
            .unwrap_or_else(|error| panic!("{} does not start: {error}", program.display()));
        Self { child, args, stdout: stdout.to_owned(), stderr: stderr.to_owned() }
    }

    /// The process id.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal. It is ignored if the process has ended.
    ///
    /// With [`Signal::Stop`], it returns only when all threads have stopped. On a busy machine they
    /// run on for a moment, and could change files that the test is about to copy or delete.
    pub fn signal(&self, signal: Signal) {
        send(self.child.id(), signal);
        if signal == Signal::Stop {
            wait_until_stopped_or_ended(self.child.id());
        }
    }

    /// The exit status, if the process has ended.
    ///
    /// # Panics
    /// If the system does not report it.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("a child of this process can be asked for its end")
    }

    /// Waits for the end of the process.
    ///
    /// # Panics
    /// If it does not end.
    pub async fn end(&mut self) -> ExitStatus {
        let what = format!("the end of process {}, {}", self.id(), self.args);
        let (stdout, stderr) = (self.stdout.clone(), self.stderr.clone());
        let probe = async || self.ended().ok_or(LazyOutput { files: [&stdout, &stderr] });
        until(&what, probe).await
    }

    /// Waits for the end and returns the exit code; for a signal, 128 plus its number, as in a
    /// shell.
    ///
    /// # Panics
    /// If the process does not end.
    pub async fn exit_code(&mut self) -> i32 {
        let status = self.end().await;
        status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0))
    }

    /// The content of the file for standard output, including the output of earlier processes with
    /// the same file.
    #[must_use]
    pub fn stdout(&self) -> String {
        text(&self.stdout)
    }

    /// The content of the file for standard error.
    #[must_use]
    pub fn stderr(&self) -> String {
        text(&self.stderr)
    }
}

/// The output of a process. It is read only when it is formatted, and not at each poll.
struct LazyOutput<'a> {
    files: [&'a Path; 2],
}

impl fmt::Display for LazyOutput<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.files.iter().try_for_each(|file| formatter.write_str(&text(file)))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both fail only if the process has already ended.
        let _ended = self.child.kill();
        let _waited = self.child.wait();
    }
}

/// Sends `signal` to the process `id`, which must belong to a process of the test.
///
/// # Panics
/// If `id` does not denote a single process.
pub fn send(id: u32, signal: Signal) {
    let id = libc::pid_t::try_from(id).expect("a process id is a small number");
    assert!(id > 1, "signals go to single processes that a test has started");
    let number = match signal {
        Signal::Kill => libc::SIGKILL,
        Signal::Terminate => libc::SIGTERM,
        Signal::HangUp => libc::SIGHUP,
        Signal::Stop => libc::SIGSTOP,
        Signal::Continue => libc::SIGCONT,
    };
    #[expect(unsafe_code, reason = "the system call has no safe form; it touches no memory")]
    // SAFETY: no pointers are passed.
    unsafe {
        libc::kill(id, number);
    }
}

/// A child cannot ignore SIGSTOP, so this needs no time limit. It leaves the exit status to [`Child`].
fn wait_until_stopped_or_ended(child_id: u32) {
    let mut state = MaybeUninit::<libc::siginfo_t>::uninit();
    let options = libc::WSTOPPED | libc::WEXITED | libc::WNOWAIT;
    #[expect(unsafe_code, reason = "the standard library cannot wait for a stop")]
    // SAFETY: `state` has room for what the call writes, and is never read.
    unsafe {
        libc::waitid(libc::P_PID, child_id, state.as_mut_ptr(), options);
    }
}

/// A command whose process the kernel kills when the thread that started it ends, if the system has
/// `setpriv`. Setting that up with `pre_exec` would need a slow fork of the large test process.
fn dying_with_this_thread(program: &Path) -> Command {
    fn through_setpriv(program: &Path) -> Command {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL"]).arg(program);
        command
    }
    static HAS_SETPRIV: LazyLock<bool> = LazyLock::new(|| {
        through_setpriv(Path::new("true")).output().is_ok_and(|output| output.status.success())
    });
    if *HAS_SETPRIV { through_setpriv(program) } else { Command::new(program) }
}

fn append_to(path: &Path) -> File {
    OpenOptions::new()
        .create(true)
        .append(true)
        .open(path)
        .unwrap_or_else(|error| panic!("{} cannot be written: {error}", path.display()))
}

/// The content of a file. Devices are skipped, because some have no end: `/dev/full` returns zeros
/// for ever.
fn text(path: &Path) -> String {
    if path.metadata().is_ok_and(|metadata| !metadata.is_file()) {
        return String::new();
    }
    let bytes = std::fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    String::from_utf8_lossy(&bytes).into_owned()
}
