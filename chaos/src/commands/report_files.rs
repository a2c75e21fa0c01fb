//! The files of `--json`, `--junit` and `--report`.
//!
//! They are replaced as a whole while the runs go on, so a cancelled job leaves valid ones.

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use serde::Serialize;

use crate::{
    arguments::RunArguments,
    report::{BuildInfo, Report, RunJson, RunSummary, junit, replace_file},
    scenarios::AnyScenario,
};

/// The files are written at once after so many failed runs, and else from time to time.
const PROMPT_FAILURES_MAX: usize = 20;

/// The least time between two writes, and how many times longer than a write it is.
const INTERVAL_MIN: Duration = Duration::from_secs(2);
const INTERVAL_FACTOR: u32 = 50;

/// The JSON document of `--json`.
#[derive(Serialize)]
struct RunsJson<'a> {
    commit: String,
    toolchain: String,
    runs: Vec<&'a RunJson>,
}

pub(super) struct ReportFiles<'a> {
    arguments: &'a RunArguments,
    /// The names of the scenarios that have no run yet.
    pub(super) not_run: Vec<&'a str>,
    /// By the number of the run.
    cases: BTreeMap<usize, junit::JunitTestCase>,
    page: Report,
    pub(super) failed: usize,
    due: Instant,
}

#[expect(clippy::disallowed_methods, reason = "how often to write is a matter of real time")]
impl<'a> ReportFiles<'a> {
    /// Writes the files without a run, so that an invalid path is reported at once.
    pub(super) fn create(
        arguments: &'a RunArguments,
        scenarios: &'a [AnyScenario],
    ) -> anyhow::Result<Self> {
        let page = Report::new(BuildInfo::of_this_program());
        let not_run = scenarios.iter().map(AnyScenario::name).collect();
        let mut files = Self {
            arguments,
            not_run,
            cases: BTreeMap::new(),
            page,
            failed: 0,
            due: Instant::now(),
        };
        files.write(false)?;
        Ok(files)
    }

    pub(super) fn add(
        &mut self,
        number: usize,
        run: RunSummary,
        took: Duration,
    ) -> anyhow::Result<()> {
        let has_failed = !run.violations.is_empty();
        self.failed += usize::from(has_failed);
        self.not_run.retain(|name| *name != run.scenario);
        let case = junit::JunitTestCase { run: run.to_json(), replay: run.replay.clone(), took };
        self.cases.insert(number, case);
        if self.arguments.report.is_some() {
            self.page.add(run);
        }
        if has_failed && self.failed <= PROMPT_FAILURES_MAX || self.due <= Instant::now() {
            self.write(false)?;
        }
        Ok(())
    }

    pub(super) fn runs(&self) -> Vec<&RunJson> {
        self.cases.values().map(|case| &case.run).collect()
    }

    pub(super) fn write(&mut self, is_final: bool) -> anyhow::Result<()> {
        let started = Instant::now();
        if let Some(path) = &self.arguments.json {
            let BuildInfo { commit, toolchain } = BuildInfo::of_this_program();
            let runs = RunsJson { commit, toolchain, runs: self.runs() };
            write_file(path, &serde_json::to_vec(&runs)?, is_final)?;
        }
        if let Some(path) = &self.arguments.junit {
            let mut document = Vec::new();
            junit::write(&mut document, &self.cases.values().collect::<Vec<_>>(), &self.not_run)?;
            write_file(path, &document, is_final)?;
        }
        if let Some(directory) = &self.arguments.report {
            self.page.write(directory)?;
        }
        self.due = Instant::now() + INTERVAL_MIN.max(INTERVAL_FACTOR * started.elapsed());
        Ok(())
    }
}

/// A link, a pipe or a device such as `/dev/stdout` cannot be replaced, and is written once.
fn write_file(path: &Path, content: &[u8], is_final: bool) -> anyhow::Result<()> {
    let written = match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() || !found.is_file() && is_final => fs::write(path, content),
        Ok(found) if !found.is_file() => Ok(()),
        _ => replace_file(path, content),
    };
    written.with_context(|| format!("write {}", path.display()))
}
