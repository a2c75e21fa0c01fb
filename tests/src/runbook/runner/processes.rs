//! Starts and stops the processes that outlive a command of a page: nodes, `mainstay dev` and others.
//!
//! Each process has a name and a log, and ends with the test at the latest.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::{PROFILE, RunbookRunner};
use crate::{
    process::{Process, Signal},
    wait::until,
};

impl RunbookRunner {
    /// Kills a node, as `kill -9` does.
    ///
    /// # Panics
    /// If the node is not running.
    pub async fn kill(&mut self, name: &str) {
        let mut process = self.processes.remove(name).expect("the node runs");
        process.signal(Signal::Kill);
        process.end().await;
    }

    /// Starts a command that keeps running, as in a terminal of its own. Its output goes to the file
    /// `NAME.log`.
    ///
    /// # Panics
    /// If a process with this name is running.
    pub fn start_command(&mut self, name: &str, command: &str) {
        let (script, log) = (self.script(&format!("exec {command}")), self.log(name));
        self.keep(name, Process::start(Path::new("/bin/sh"), ["-euc", &script], &log, &log));
    }

    /// Starts `mainstay dev` with these flags, and waits until it invites the user to go on.
    pub async fn start_dev(&mut self, flags: &str) {
        let data = self.file("mainstay-dev").display().to_string();
        let port = self.dev_port.to_string();
        let mut args = vec!["dev", "--base-port", &port, "--data-dir", &data];
        args.extend(flags.split_whitespace());
        // The log of an earlier cluster has the invitation already.
        fs::write(self.log("dev"), "").expect("the directory is ours");
        self.keep("dev", self.start_program("dev", &args));
        self.logs("dev", "Ctrl-C ends the cluster").await;
    }

    /// Waits until the output of a process has `words`, and returns all of it.
    ///
    /// # Panics
    /// If the words do not appear.
    pub async fn logs(&self, name: &str, words: &str) -> String {
        until(&format!("{words:?} in the output of {name}"), async || {
            let output = fs::read_to_string(self.log(name)).unwrap_or_default();
            if output.contains(words) { Ok(output) } else { Err(output) }
        })
        .await
    }

    /// Waits until a process exits by itself, and returns its exit code.
    ///
    /// # Panics
    /// If it was not started, or does not exit.
    pub async fn exit_code(&mut self, name: &str) -> i32 {
        self.processes.remove(name).expect("the process was started").exit_code().await
    }

    pub(super) async fn systemctl(&mut self, what: &str, args: &str) {
        let args: Vec<_> = args.split_whitespace().collect();
        let [verb, .., unit] = args[..] else { panic!("{what}: a verb and a unit") };
        let name = unit.strip_prefix("mainstay@").unwrap_or_else(|| panic!("{what}: which unit?"));
        assert!(self.config_file(name).exists(), "{what}: there is no node {name}");
        match verb {
            "start" => self.start(name),
            "enable" if args.contains(&"--now") => self.start(name),
            "stop" => self.stop(name).await,
            "restart" => {
                self.stop(name).await;
                self.start(name);
            }
            other => panic!("{what}: systemctl {other}"),
        }
    }

    /// Starts a node.
    ///
    /// # Panics
    /// If it is running.
    pub fn start(&mut self, name: &str) {
        let file = self.config_file(name);
        let process = self.start_program(name, &["serve", "--config", &file.display().to_string()]);
        self.keep(name, process);
    }

    fn keep(&mut self, name: &str, process: Process) {
        let before = self.processes.insert(name.to_owned(), process);
        assert!(before.is_none(), "{name} runs already");
    }

    /// Starts the program with the log of `name`.
    fn start_program(&self, name: &str, args: &[&str]) -> Process {
        let (program, log) = (self.program.display().to_string(), self.log(name));
        let as_user: Vec<&str> = self.as_service_user.iter().map(String::as_str).collect();
        let words = [&[PROFILE], &as_user[..], &[&program], args].concat();
        Process::start(Path::new("env"), words, &log, &log)
    }

    /// Stops a process with SIGTERM, if it is running.
    pub async fn stop(&mut self, name: &str) {
        let Some(mut process) = self.processes.remove(name) else { return };
        process.signal(Signal::Terminate);
        process.end().await;
    }

    fn log(&self, name: &str) -> PathBuf {
        self.directory.path().join(format!("{name}.log"))
    }
}
