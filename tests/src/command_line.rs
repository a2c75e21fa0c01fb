//! Runs commands of the program and captures their output.

use std::path::{Path, PathBuf};

use mainstay_world::test_support::temporary_directory;
use serde_json::Value;
use tempfile::TempDir;

use crate::process::Process;

/// The words of `text`, separated by single spaces. Outputs can then be compared however their columns
/// are aligned.
#[must_use]
pub fn single_spaced(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Runs commands of the program.
#[derive(Debug)]
pub struct CommandLine {
    program: PathBuf,
    directory: TempDir,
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
    /// If there is no temporary directory.
    #[must_use]
    pub fn new(program: &str) -> Self {
        let directory = temporary_directory();
        Self { program: PathBuf::from(program), directory }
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

    /// The commands that the help of `command` lists.
    pub async fn subcommands(&self, command: &[&str]) -> Vec<String> {
        let help = self.run(&[command, &["--help"]].concat()).await.stdout;
        let sections = help.split("\n\n").filter_map(|section| section.split_once(":\n"));
        let lists =
            sections.filter(|(heading, _list)| heading.to_lowercase().ends_with("commands"));
        let lines = lists.flat_map(|(_heading, list)| list.lines());
        let names = lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
        names.filter(|name| !["", "help"].contains(name)).map(str::to_owned).collect()
    }

    /// A directory for files of the test.
    #[must_use]
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// The path of the file for the output of the next command.
    fn file(&self) -> PathBuf {
        let taken =
            std::fs::read_dir(self.directory.path()).expect("the directory is ours").count();
        self.directory.path().join(format!("command-{taken}.out"))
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
