//! One restore in a process of its own.

use std::{
    fs::DirBuilder, os::unix::fs::DirBuilderExt as _, path::Path, process::Stdio, time::Duration,
};

use mainstay_api::Drill;
use mainstay_world::{Instant, wall_clock_ms, whole_ms};
use serde_json::Value;
use tokio::process::Command;

/// The longest time for a restore: 64 GiB at 5 MB/s.
const RESTORE_MAX: Duration = Duration::from_secs(4 * 3_600);

/// The part of an error that is kept.
const ERROR_BYTES_MAX: usize = 2_000;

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
        let restored = restored.unwrap_or_else(|_elapsed| {
            Err(format!("the restore did not end within {} s", RESTORE_MAX.as_secs()))
        });
        let restore_ms = whole_ms(began.elapsed());
        match restored {
            Ok(document) => Drill { restore_ms, ..completed(drill, &document, written) },
            Err(error) => Drill { restore_ms, error: Some(error), ..drill },
        }
    }

    /// The report of the restore as JSON.
    async fn restore(&self) -> Result<Value, String> {
        // The restore keeps its temporary files in the nearest directory that exists.
        let made = DirBuilder::new().recursive(true).mode(0o700).create(self.scratch);
        made.map_err(|error| format!("{} cannot be made: {error}", self.scratch.display()))?;
        let mut command = Command::new(self.program);
        command
            .args(["restore", "--low-priority", "--yes", "--output", "json", "--name", "drill"])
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
        let ended = ended.map_err(|error| format!("the restore cannot be started: {error}"))?;
        if !ended.status.success() {
            let stderr = String::from_utf8_lossy(&ended.stderr);
            return Err(error_of(&stderr));
        }
        serde_json::from_slice(&ended.stdout)
            .map_err(|error| format!("the report of the restore cannot be read: {error}"))
    }
}

fn completed(drill: Drill, document: &Value, written: (u64, u64)) -> Drill {
    let number = |value: &Value| value.as_str().and_then(|text| text.parse().ok()).unwrap_or(0);
    let newest = &document["newest"];
    let (revision, wall_ms): (u64, u64) = (number(&newest["revision"]), number(&newest["wall_ms"]));
    let is_behind = revision < written.0 && wall_ms < written.1;
    Drill {
        revision: number(&document["revision"]),
        hashes_compared: number(&document["hashes_compared"]),
        lost_ms: if is_behind { wall_clock_ms().saturating_sub(wall_ms) } else { 0 },
        ..drill
    }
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
            let wall_ms = (now_ms - age_ms).to_string();
            let newest = json!({ "revision": revision, "wall_ms": wall_ms });
            json!({ "revision": "7", "hashes_compared": "3", "newest": newest })
        };
        let lost = |document, written| completed(Drill::default(), &document, written).lost_ms;
        assert_eq!(lost(document("9", 60_000), (9, now_ms - 60_000)), 0, "nothing came after it");
        assert!(lost(document("8", 60_000), (9, now_ms)) >= 60_000);
        let drill = completed(Drill::default(), &document("9", 0), (9, now_ms));
        assert_eq!((drill.revision, drill.hashes_compared), (7, 3));
    }

    #[test]
    fn the_error_is_extracted_from_the_output_of_the_program() {
        let stderr = "{\"note\":\"x\"}\n{\"error\":\"the archive is empty\"}\n";
        assert_eq!(error_of(stderr), "the archive is empty");
        assert_eq!(error_of("killed\n"), "killed");
        assert_eq!(error_of(&"é".repeat(3_000)).len(), ERROR_BYTES_MAX);
    }
}
