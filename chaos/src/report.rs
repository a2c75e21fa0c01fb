//! The HTML report of many runs, as one self-contained page.
//!
//! It shows the violations first, then recovery times and lost writes, then timelines of some runs,
//! then the coverage. The page has no scripts, and all information in colours is also in text. Runs
//! are added one at a time, and only the timelines that will be drawn are kept in memory.

mod answer;
mod coverage;
mod failure_page;
mod html;
pub mod junit;
mod overview;
mod recovery;
mod runs;
mod summary;
mod timeline_picture;
mod violations;

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use maud::{Html, html};

pub(crate) use self::html::counted;
pub use self::{
    answer::Answer,
    summary::{RunJson, RunSummary, Wanted},
};

/// The maximum number of failed runs with a timeline.
const FAILING_PICTURES_MAX: usize = 8;

/// The maximum number of clean runs with a timeline; one for each scenario.
const CLEAN_PICTURES_MAX: usize = 24;

/// The file name of the page.
const FILE_NAME: &str = "index.html";

/// The version of the simulated program.
#[derive(Debug, Clone, Default)]
pub struct BuildInfo {
    /// The commit of the code.
    pub commit: String,
    /// The version of the compiler.
    pub toolchain: String,
}

impl BuildInfo {
    /// That of this program.
    #[must_use]
    pub fn of_this_program() -> Self {
        let commit = Some(env!("MAINSTAY_COMMIT")).filter(|commit| !commit.is_empty());
        let (commit, toolchain) = (commit.unwrap_or("unknown"), env!("CHAOS_TOOLCHAIN"));
        Self { commit: commit.to_owned(), toolchain: toolchain.to_owned() }
    }
}

/// The report could not be written.
#[derive(Debug, thiserror::Error)]
#[error("the report {} was not written", .path.display())]
pub struct WriteReportError {
    /// The path of the page.
    pub path: PathBuf,
    /// The error of the OS.
    #[source]
    pub source: io::Error,
}

/// A report to which runs are added.
#[derive(Debug, Default)]
pub struct Report {
    build_info: BuildInfo,
    /// The runs. The picture is kept only if it will be shown.
    runs: Vec<RunSummary>,
    failing_pictures: usize,
    /// By scenario, the index of the clean run that will be drawn.
    clean_pictures: BTreeMap<String, usize>,
}

impl Report {
    /// Creates a report without runs.
    #[must_use]
    pub const fn new(build_info: BuildInfo) -> Self {
        Self { build_info, runs: Vec::new(), failing_pictures: 0, clean_pictures: BTreeMap::new() }
    }

    /// Adds a run. Its picture is dropped unless it will be drawn.
    pub fn add(&mut self, mut run: RunSummary) {
        let draw = run.picture.is_some() && self.is_drawn(&run);
        if !draw {
            run.picture = None;
        }
        self.runs.push(run);
    }

    /// The complete page.
    #[must_use]
    pub fn page(&self) -> String {
        let body = html! {
            (overview::head(&self.build_info, &self.runs))
            (violations::section(&self.runs))
            (recovery::section(&self.runs))
            (self.pictures())
            (coverage::section(&self.runs))
            (runs::section(&self.runs))
        };
        html::page("Mainstay: report of the simulated world", body).into_string()
    }

    /// Writes the page into the directory `dir`, which is created if necessary. Returns the path of
    /// the page.
    ///
    /// # Errors
    /// [`WriteReportError`]. The page may be incomplete then.
    pub fn write(&self, dir: &Path) -> Result<PathBuf, WriteReportError> {
        let path = dir.join(FILE_NAME);
        fs::create_dir_all(dir)
            .and_then(|()| replace_file(&path, self.page().as_bytes()))
            .map_err(|source| WriteReportError { path: path.clone(), source })?;
        Ok(path)
    }

    /// Whether the timeline of the run will be drawn: that of failed runs, and for each scenario
    /// that of the clean run with the most events.
    fn is_drawn(&mut self, run: &RunSummary) -> bool {
        let number = self.runs.len();
        if !run.violations.is_empty() {
            self.failing_pictures += 1;
            return self.failing_pictures <= FAILING_PICTURES_MAX;
        }
        let full = self.clean_pictures.len() >= CLEAN_PICTURES_MAX;
        match self.clean_pictures.get_mut(&run.scenario) {
            Some(drawn) => {
                let better = eventfulness(run) > eventfulness(&self.runs[*drawn]);
                if better {
                    self.runs[*drawn].picture = None;
                    *drawn = number;
                }
                better
            }
            None if full => false,
            None => {
                self.clean_pictures.insert(run.scenario.clone(), number);
                true
            }
        }
    }

    fn pictures(&self) -> Html {
        let mut drawn: Vec<_> =
            self.runs.iter().filter_map(|run| Some((run, run.picture.as_ref()?))).collect();
        drawn.sort_by_key(|(run, _)| {
            (run.violations.is_empty(), std::cmp::Reverse(eventfulness(run)))
        });
        html! {
            @if !drawn.is_empty() {
                section {
                    h2 { "Runs in pictures" }
                    p {
                        "Each lane is a node: its role over time above, the writes it acknowledged \
                        below. Failing runs are shown first, then one clean run of each scenario."
                    }
                    (timeline_picture::legend(true))
                    @for (number, (run, picture)) in drawn.into_iter().enumerate() {
                        (html::details(&picture_title(run), number < 4, Html::from_already_escaped(picture.clone())))
                    }
                }
            }
        }
    }
}

/// Writes a file so that it is whole if the process is killed.
pub(crate) fn replace_file(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut beside = path.as_os_str().to_owned();
    beside.push(".new");
    fs::write(&beside, content).and_then(|()| fs::rename(&beside, path))
}

fn picture_title(run: &RunSummary) -> String {
    let mut title = format!("{} · seed {}", run.scenario, run.seed);
    if let Some(bug) = &run.planted {
        title.push_str(&format!(" · planted: {bug}"));
    }
    match run.violations.len() {
        0 => {}
        1 => title.push_str(" · 1 violation"),
        many => title.push_str(&format!(" · {many} violations")),
    }
    title
}

fn eventfulness(run: &RunSummary) -> u64 {
    3 * run.coverage.get("elections") + run.coverage.get("faults") + run.coverage.get("restarts")
}

#[cfg(test)]
mod tests;
