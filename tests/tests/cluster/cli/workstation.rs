//! A directory in which commands that work on local files are run.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use mainstay_tests::{CommandLine, CommandOutput};

use crate::PROGRAM;

pub(super) struct Workstation(CommandLine);

impl Workstation {
    pub(super) fn new() -> Self {
        Self(CommandLine::new("/bin/sh"))
    }

    /// Runs a shell script in the directory.
    pub(super) async fn run(&self, script: &str) -> CommandOutput {
        let directory = self.file("").display().to_string();
        let script = format!(
            "mainstay() {{ '{PROGRAM}' \"$@\"; }}; mkdir -p '{directory}'; cd '{directory}'; {script}"
        );
        self.0.run(&["-euc", &script]).await
    }

    pub(super) async fn succeeds(&self, script: &str) -> String {
        self.run(script).await.expect_exit(0).stdout.clone()
    }

    /// Checks that `script` fails with `words` in its error, and changes no file.
    pub(super) async fn refuses(&self, script: &str, words: &str) {
        let before = self.files();
        let ended = self.run(script).await;
        assert!(ended.exit != 0 && ended.stderr.contains(words), "{script}: {ended:?}");
        assert!(self.files() == before, "{script} has changed files");
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.0.directory().join("work").join(name)
    }

    pub(super) fn text(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).expect(name)
    }

    /// The content of every file.
    pub(super) fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        fn below(path: &Path) -> Vec<(PathBuf, Vec<u8>)> {
            match fs::read_dir(path) {
                Ok(entries) => {
                    entries.flat_map(|entry| below(&entry.expect("is listed").path())).collect()
                }
                Err(_file) => {
                    fs::read(path).map(|bytes| (path.to_owned(), bytes)).into_iter().collect()
                }
            }
        }
        below(&self.file("")).into_iter().collect()
    }
}
