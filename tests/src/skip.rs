//! The one way for a test not to run, when the machine lacks a program or a privilege.
//!
//! A skip is printed past the capture of the test runner, with the test's name and the reason. With
//! `MAINSTAY_TEST_NO_SKIP=1`, which `.ci/run` sets, the test fails instead.

use std::{
    env,
    io::{self, Write as _},
    path::PathBuf,
    thread,
};

/// Returns what the calling test needs, or reports why it is skipped and returns `None`.
///
/// # Panics
/// Instead of returning `None`, if skips are forbidden.
#[must_use]
pub fn or_skip<T>(prerequisite: Result<T, String>) -> Option<T> {
    let reason = match prerequisite {
        Ok(value) => return Some(value),
        Err(reason) => reason,
    };
    let is_forbidden = env::var_os("MAINSTAY_TEST_NO_SKIP").is_some_and(|value| value == "1");
    assert!(!is_forbidden, "MAINSTAY_TEST_NO_SKIP forbids skipping this test: {reason}");
    report_skip(&reason);
    None
}

/// Reports that the calling test leaves something out, even if skips are forbidden. It is only for
/// what CI cannot provide; everything else goes through [`or_skip`].
///
/// # Panics
/// If the report cannot be written.
pub fn report_skip(reason: &str) {
    let line = format!("skipped {}: {reason}\n", thread::current().name().unwrap_or("a test"));
    io::stderr().write_all(line.as_bytes()).expect("the skip is printed");
}

/// Finds curl, which the commands of the manual call.
///
/// # Errors
/// The reason to skip, if it is not installed.
pub fn find_curl() -> Result<PathBuf, String> {
    find_program("MAINSTAY_TEST_CURL", "curl")
}

/// The program that the environment variable names, or else `name` in the `PATH`.
///
/// # Errors
/// The reason to skip, if there is none.
///
/// # Panics
/// If the variable names a file that does not exist.
pub fn find_program(variable: &str, name: &str) -> Result<PathBuf, String> {
    if let Some(named) = env::var_os(variable).map(PathBuf::from) {
        assert!(named.is_file(), "{variable} names {}, which is no file", named.display());
        return Ok(named);
    }
    let path = env::var_os("PATH").unwrap_or_default();
    let found =
        env::split_paths(&path).map(|directory| directory.join(name)).find(|file| file.is_file());
    found.ok_or_else(|| format!("{name} is not in PATH and {variable} is not set"))
}
