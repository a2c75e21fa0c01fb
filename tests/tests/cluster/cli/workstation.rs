//! A directory in which commands that work on local files are run.

use std::{collections::BTreeMap, fs, path::PathBuf};

use mainstay_tests::{CommandLine, CommandOutput};

use super::refused_starts::content;
use crate::PROGRAM;

pub(crate) struct Workstation(CommandLine);

impl Workstation {
    pub(crate) fn new() -> Self {
        let work = Self(CommandLine::new("/bin/sh"));
        fs::create_dir(work.file("")).expect("the directory is ours");
        work
    }

    /// Runs a shell script in the directory.
    pub(crate) async fn run(&self, script: &str) -> CommandOutput {
        let directory = self.file("").display().to_string();
        let script = format!("mainstay() {{ '{PROGRAM}' \"$@\"; }}; cd '{directory}'; {script}");
        self.0.run(&["-euc", &script]).await
    }

    pub(crate) async fn succeeds(&self, script: &str) -> String {
        self.run(script).await.expect_exit(0).stdout.clone()
    }

    /// Checks that `script` fails with `words` in its error, and changes no file.
    pub(crate) async fn refuses(&self, script: &str, words: &str) {
        let before = self.files();
        let ended = self.run(script).await;
        assert!(ended.exit != 0 && ended.stderr.contains(words), "{script}: {ended:?}");
        assert!(self.files() == before, "{script} has changed files");
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.0.directory().join("work").join(name)
    }

    pub(crate) fn text(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).expect(name)
    }

    /// The content of every file.
    pub(crate) fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        content(&self.file(""))
    }
}
