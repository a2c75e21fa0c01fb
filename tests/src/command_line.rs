//! Runs commands of the program and captures their output.

use std::path::{Path, PathBuf};

use serde_json::Value;
use tempfile::TempDir;

use crate::process::Process;

/// Runs commands of the program.
#[derive(Debug)]
pub struct CommandLine {
    program: PathBuf,
    folder: TempDir,
}

/// The result of a command.
#[derive(Debug)]
pub struct CommandOutput {
    /// Its exit code; for a signal, 128 plus its number.
    pub exit: i32,
    /// Its standard output.
    pub stdout: String,
    /// Its standard error.
    pub stderr: String,
}

impl CommandLine {
    /// Creates a runner for `program`.
    ///
    /// # Panics
    /// If there is no temporary folder.
    #[must_use]
    pub fn new(program: &str) -> Self {
        let folder = tempfile::tempdir().expect("the system has a temporary folder");
        Self { program: PathBuf::from(program), folder }
    }

    /// Runs the program with these arguments and waits for its end.
    ///
    /// # Panics
    /// If it does not end.
    pub async fn run(&self, args: &[&str]) -> CommandOutput {
        let mut process = self.start(args);
        let exit = process.exit_code().await;
        CommandOutput { exit, stdout: process.stdout(), stderr: process.stderr() }
    }

    /// Starts the program with these arguments without waiting for its end.
    ///
    /// # Panics
    /// If it cannot be started.
    #[must_use]
    pub fn start(&self, args: &[&str]) -> Process {
        let stdout = self.file();
        let stderr = stdout.with_extension("err");
        Process::start(&self.program, args, &stdout, &stderr)
    }

    /// A folder for files of the test.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The path of the file for the output of the next command.
    fn file(&self) -> PathBuf {
        let taken = std::fs::read_dir(self.folder.path()).expect("the folder is ours").count();
        self.folder.path().join(format!("command-{taken}.out"))
    }
}

impl CommandOutput {
    /// Requires this exit code.
    ///
    /// # Panics
    /// If the exit code differs; the message contains the output.
    pub fn expect_exit(&self, wanted: i32) -> &Self {
        assert_eq!(self.exit, wanted, "stdout: {}\nstderr: {}", self.stdout, self.stderr);
        self
    }

    /// Parses standard output as JSON.
    ///
    /// # Panics
    /// If it is not JSON.
    #[must_use]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout)
            .unwrap_or_else(|error| panic!("no JSON ({error}): {}", self.stdout))
    }
}
