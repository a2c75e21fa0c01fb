//! One restore in a process of its own.

use std::{
    fs::DirBuilder, os::unix::fs::DirBuilderExt as _, path::Path, process::Stdio, time::Duration,
};

use mainstay_api::Drill;
use mainstay_world::{Instant, wall_clock_ms, whole_ms};
use serde_json::Value;

use crate::jobs::own_command;

/// The longest time for a restore: 64 GiB at 5 MB/s.
const RESTORE_MAX: Duration = Duration::from_secs(4 * 3_600);

/// The part of an error that is kept.
const ERROR_BYTES_MAX: usize = 2_000;

/// Why a drill has failed.
#[derive(Debug, thiserror::Error)]
enum DrillFailure {
    #[error("{} cannot be made: {}", .0.display(), .1)]
    Scratch(std::path::PathBuf, std::io::Error),
    #[error("the restore cannot be started: {0}")]
    NotStarted(std::io::Error),
    #[error("the restore did not end within {} s", RESTORE_MAX.as_secs())]
    Timeout,
    #[error("{message}")]
    Restore { message: String },
    #[error("the report of the restore cannot be read: {0}")]
    Report(#[from] serde_json::Error),
    #[error("the report of the restore has no number at {0}")]
    NoNumber(&'static str),
    #[error("the point was restored, but {why}")]
    Unreadable { why: String },
}

/// A restore to try.
pub(super) struct RestoreProcess<'a> {
    pub(super) program: &'a Path,
    pub(super) from: &'a str,
    pub(super) key_file: Option<&'a Path>,
    pub(super) cluster_id: u64,
    /// The revision to restore; `None` for the newest.
    pub(super) revision: Option<u64>,
    /// Where to write the new cluster.
    pub(super) scratch: &'a Path,
}

impl RestoreProcess<'_> {
    /// Runs the restore and completes `drill`. `written` is the revision of the cluster, and the time
    /// of the last write in it, when the restore began.
    pub(super) async fn run(&self, drill: Drill, written: (u64, u64)) -> Drill {
        let began = Instant::now();
        let restored = mainstay_world::timeout(RESTORE_MAX, self.restore()).await;
        let restored = restored.unwrap_or(Err(DrillFailure::Timeout));
        let restore_ms = whole_ms(began.elapsed());
        let drill = Drill { restore_ms, ..drill };
        match restored.and_then(|document| completed(drill.clone(), &document, written)) {
            Ok(drill) => drill,
            Err(error) => Drill { error: Some(error.to_string()), ..drill },
        }
    }

    /// The report of the restore as JSON.
    async fn restore(&self) -> Result<Value, DrillFailure> {
        // The restore keeps its temporary files in the nearest directory that exists.
        let made = DirBuilder::new().recursive(true).mode(0o700).create(self.scratch);
        made.map_err(|error| DrillFailure::Scratch(self.scratch.to_path_buf(), error))?;
        let mut command = own_command(self.program);
        command
            .args(["restore", "--low-priority", "--yes", "--output", "json", "--name", "drill"])
            // The copy never takes the cluster's place, so it gives up nothing.
            .arg("--accept-loss")
            .args(["--from", self.from, "--cluster", &self.cluster_id.to_string(), "--into"])
            .arg(self.scratch.join("state"))
            .stdin(Stdio::null())
            .kill_on_drop(true);
        if let Some(key_file) = self.key_file {
            command.arg("--archive-key-file").arg(key_file);
        }
        if let Some(revision) = self.revision {
            command.args(["--revision", &revision.to_string()]);
        }
        let ended = command.output().await;
        let ended = ended.map_err(DrillFailure::NotStarted)?;
        if !ended.status.success() {
            let stderr = String::from_utf8_lossy(&ended.stderr);
            return Err(DrillFailure::Restore { message: error_of(&stderr) });
        }
        Ok(serde_json::from_slice(&ended.stdout)?)
    }
}

/// Adds the results in the report of a restore to `drill`.
fn completed(drill: Drill, document: &Value, written: (u64, u64)) -> Result<Drill, DrillFailure> {
    let number = |field: &'static str| {
        let text = document.pointer(field).and_then(Value::as_str);
        let number = text.and_then(|text| text.parse::<u64>().ok());
        number.ok_or(DrillFailure::NoNumber(field))
    };
    if let Some(why) = document["unreadable"].as_str() {
        return Err(DrillFailure::Unreadable { why: why.to_owned() });
    }
    let revision = number("/newest/revision")?;
    let wall_ms = document["newest"]["wall_ms"].as_u64();
    let wall_ms = wall_ms.ok_or(DrillFailure::NoNumber("/newest/wall_ms"))?;
    // The revision is 0 if the archive does not know it.
    let is_behind = if revision == 0 { wall_ms < written.1 } else { revision < written.0 };
    Ok(Drill {
        revision: number("/revision")?,
        hashes_compared: number("/hashes_compared")?,
        // A clock that was set back does not undo a loss.
        lost_ms: if is_behind { wall_clock_ms().saturating_sub(wall_ms).max(1) } else { 0 },
        ..drill
    })
}

/// The error in what the program wrote to standard error.
fn error_of(stderr: &str) -> String {
    let documents = stderr.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let mut errors = documents.filter_map(|line| line["error"].as_str().map(str::to_owned));
    let mut error = errors.next().unwrap_or_else(|| stderr.trim().to_owned());
    error.truncate(error.floor_char_boundary(ERROR_BYTES_MAX));
    error
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn writes_that_are_not_archived_yet_count_as_lost() {
        let now_ms = wall_clock_ms();
        let document = |revision: &str, age_ms: u64| {
            let wall_ms = now_ms - age_ms;
            let newest = json!({ "revision": revision, "wall_ms": wall_ms });
            json!({ "revision": "7", "hashes_compared": "3", "newest": newest })
        };
        let drill = |document, written| {
            completed(Drill::default(), &document, written).expect("the report is complete")
        };
        let lost = |document, written| drill(document, written).lost_ms;
        assert_eq!(lost(document("9", 60_000), (9, now_ms - 60_000)), 0, "nothing came after it");
        assert!(lost(document("8", 60_000), (9, now_ms)) >= 60_000);
        assert!(lost(document("8", 0), (9, now_ms - 60_000)) > 0, "the clock was set back");
        let drill = drill(document("9", 0), (9, now_ms));
        assert_eq!((drill.revision, drill.hashes_compared), (7, 3));
    }

    #[test]
    fn a_report_that_does_not_show_the_newest_point_fails_the_drill() {
        let newest = json!({ "revision": "7", "wall_ms": 1 });
        for document in [
            json!({ "revision": "7", "hashes_compared": "3" }),
            json!({ "revision": "7", "hashes_compared": "3", "newest": newest, "unreadable": "x" }),
        ] {
            assert!(completed(Drill::default(), &document, (7, 1)).is_err(), "{document}");
        }
    }

    #[test]
    fn the_error_is_extracted_from_the_output_of_the_program() {
        let stderr = "{\"note\":\"x\"}\n{\"error\":\"the archive is empty\"}\n";
        assert_eq!(error_of(stderr), "the archive is empty");
        assert_eq!(error_of("killed\n"), "killed");
        assert_eq!(error_of(&"é".repeat(3_000)).len(), ERROR_BYTES_MAX);
    }
}
