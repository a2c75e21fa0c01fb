//! The releases that judge today's binary, and where their answers come from.

use std::{env, fs, path::PathBuf, process::Command};

use parking_lot::Mutex;

/// A release, named by its commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Release(pub(super) &'static str);

/// The releases whose answers are recorded, oldest first.
pub(super) const RELEASES: [Release; 3] =
    [Release("3b38199"), Release("94aeb1f"), Release("5f595e89")];

/// Held while a release is built, because several tests need it at the same time.
static BUILDING: Mutex<()> = Mutex::new(());

/// Where the answers of a release come from.
pub(super) enum Source {
    /// The files in `answers/`.
    Recorded,
    /// Its binary, at this path.
    Binary(String),
}

/// The directory of these tests.
pub(super) fn directory() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/compatibility")
}

fn mode() -> Option<String> {
    let mode = env::var("MAINSTAY_RELEASES").ok()?;
    assert!(["run", "record"].contains(&&*mode), "MAINSTAY_RELEASES is run or record, not {mode}");
    Some(mode)
}

impl Release {
    /// Builds the release if `MAINSTAY_RELEASES` asks for that.
    pub(super) fn source(self) -> Source {
        if mode().is_none() {
            return Source::Recorded;
        }
        let _building = BUILDING.lock();
        let script = directory().join("../../../scripts/build-release.sh");
        let built = Command::new(script).arg(self.0).output().expect("the script starts");
        assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
        Source::Binary(String::from_utf8(built.stdout).expect("is a path").trim().to_owned())
    }

    /// The content of its file `name` in `answers/`.
    pub(super) fn recorded(self, name: &str) -> String {
        fs::read_to_string(self.path(name))
            .unwrap_or_else(|error| panic!("{}: {error}", self.path(name).display()))
    }

    /// Writes that file if `MAINSTAY_RELEASES` asks for that.
    pub(super) fn record(self, name: &str, content: &str) {
        if mode().is_some_and(|mode| mode == "record") {
            let path = self.path(name);
            fs::create_dir_all(path.parent().expect("has a directory")).expect("is created");
            fs::write(path, content).expect("is written");
        }
    }

    fn path(self, name: &str) -> PathBuf {
        directory().join(format!("answers/{}/{name}.txt", self.0))
    }
}
