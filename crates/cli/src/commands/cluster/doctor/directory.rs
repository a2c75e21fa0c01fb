//! Verifies the data directory of a stopped node completely.

use std::{path::Path, sync::Arc};

use mainstay_client::{diagnosis::text::count, doctor::Finding};
use mainstay_disaster_recovery::{OfflineCheck, ProgressReporter};
use mainstay_etcd_migration::data_dir::layout::find_node_dir;
use mainstay_node::LogPosition;

use crate::commands::recovery::progress_bar::RecoveryProgressBar;

/// Reads everything in the directory. Returns a finding for each part, or a single one if an error
/// ended the check.
pub(super) async fn check(data_dir: &Path) -> Vec<Finding> {
    let progress: Arc<dyn ProgressReporter> = Arc::new(RecoveryProgressBar::default());
    let subject = data_dir.display().to_string();
    let node_dir = match find_node_dir(data_dir) {
        Ok(node_dir) => node_dir,
        Err(error) => return vec![Finding::fail("directory", &subject, error.to_string(), "")],
    };
    match OfflineCheck::of(&node_dir, &progress).await {
        Ok(examination) => findings(&subject, &examination),
        Err(error) => {
            let remedy = if error.is_in_use() {
                "stop the node first, or ask it: mainstay doctor --endpoints URL"
            } else if matches!(data_dir.try_exists(), Ok(false)) {
                "check the path, and that its disk is mounted; if the directory is lost, see \
                 docs/runbook/lost-node.md#the-data-is-lost"
            } else {
                "if it is damaged, delete nothing and start the node with repair = \"on\" while the \
                 other members run; docs/runbook/damaged-data.md"
            };
            let found = crate::output::error_report::chain(&error.into());
            vec![Finding::fail("directory", &subject, found, remedy)]
        }
    }
}

fn findings(subject: &str, examination: &OfflineCheck) -> Vec<Finding> {
    let OfflineCheck {
        directory, members, cluster_id, epoch, log_bytes, revision, entries, ..
    } = examination;
    let ok = |check, found: String| Finding::ok(check, subject, found);
    let place = |position: Option<LogPosition>| {
        position.map_or_else(|| "nothing".to_owned(), |position| position.to_string())
    };
    let (name, id, members) = (&directory.name, directory.node_id, count(*members, "member"));
    let found =
        format!("node {name} ({id}) of cluster {cluster_id} in epoch {epoch}, with {members}");
    let mut findings = vec![ok("directory", found)];
    if directory.removed {
        let found = "its node was removed from the cluster";
        let remedy = "start it with an empty directory to join again as a new node";
        findings.push(Finding::warn("directory", subject, found.to_owned(), remedy));
    }
    let (last, committed) = (place(directory.last), place(directory.committed));
    let found = format!("{log_bytes} bytes, sound up to {last}; saved commit {committed}");
    findings.push(ok("log", found));
    if directory.torn {
        let found =
            "the last write was cut short by a loss of power, and is cut off at the next start";
        let remedy = "nothing, unless the machine did not lose power: then look at its disk";
        findings.push(Finding::warn("log", subject, found.to_owned(), remedy));
    }
    let found = match examination.snapshot_bytes {
        Some(bytes) => format!("{bytes} bytes, sound, up to {}", place(examination.snapshot)),
        None => "there is none yet".to_owned(),
    };
    findings.push(ok("snapshot", found));
    if let (files @ 1.., bytes) = examination.value_files {
        findings.push(ok("values", format!("{bytes} bytes in {}, sound", count(files, "file"))));
    }
    let keys = count(examination.keys, "key");
    let found =
        format!("{keys} at revision {revision}; log entries on top of the snapshot: {entries}");
    findings.push(ok("store", found));
    findings
}
