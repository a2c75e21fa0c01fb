//! Verifies the data directory of a stopped node completely.

use std::{path::Path, sync::Arc};

use mainstay_client::diagnosis::text::count;
use mainstay_client::doctor::Finding;
use mainstay_disaster_recovery::{OfflineCheck, ProgressReporter};
use mainstay_etcd_migration::data_dir::layout::find_node_dir;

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
    let OfflineCheck { directory, members, .. } = examination;
    let mut findings = vec![Finding::ok(
        "directory",
        subject,
        format!(
            "node {} ({}) of cluster {} in epoch {}, with {}",
            directory.name,
            directory.node_id,
            examination.cluster_id,
            examination.epoch,
            count(*members, "member")
        ),
    )];
    if directory.removed {
        findings.push(Finding::warn(
            "directory",
            subject,
            "its node was removed from the cluster".to_owned(),
            "start it with an empty directory to join again as a new node",
        ));
    }
    let place = |position: Option<mainstay_node::LogPosition>| {
        position.map_or_else(|| "nothing".to_owned(), |position| position.to_string())
    };
    findings.push(Finding::ok(
        "log",
        subject,
        format!(
            "{} bytes, sound up to {}; saved commit {}",
            examination.log_bytes,
            place(directory.last),
            place(directory.committed)
        ),
    ));
    if directory.torn {
        findings.push(Finding::warn(
            "log",
            subject,
            "the last write was cut short by a loss of power, and is cut off at the next start"
                .to_owned(),
            "nothing, unless the machine did not lose power: then look at its disk",
        ));
    }
    findings.push(Finding::ok(
        "snapshot",
        subject,
        match examination.snapshot_bytes {
            Some(bytes) => format!("{bytes} bytes, sound, up to {}", place(examination.snapshot)),
            None => "there is none yet".to_owned(),
        },
    ));
    if let (files @ 1.., bytes) = examination.value_files {
        let found = format!("{bytes} bytes in {}, sound", count(files, "file"));
        findings.push(Finding::ok("values", subject, found));
    }
    findings.push(Finding::ok(
        "store",
        subject,
        format!(
            "{} at revision {}; log entries on top of the snapshot: {}",
            count(examination.keys, "key"),
            examination.revision,
            examination.entries
        ),
    ));
    findings
}
