//! Checks whether the archive keeps up.

use mainstay_diagnosis::thresholds::ARCHIVE_LAG_MS;

use super::Finding;
use crate::Backup;

const UNREACHABLE: &str = "see mainstay backup status; docs/runbook/archive-unreachable.md";

/// The finding about the archive as `node` sees it; `None` if it has no archive, or the archive has
/// a successor.
pub(super) fn archive(node: &str, backup: &Backup) -> Option<Finding> {
    let place = backup.archive.as_ref().filter(|_place| backup.successor.is_none())?;
    let is_lost = backup.gaps > 0 && backup.newest.is_none();
    Some(if let Some(trouble) = backup.trouble.clone() {
        if backup.lag_ms > ARCHIVE_LAG_MS || is_lost {
            Finding::fail("archive", node, trouble, UNREACHABLE)
        } else {
            Finding::warn("archive", node, trouble, UNREACHABLE)
        }
    } else if backup.gaps > 0 {
        let found = format!("{place} has gaps from outages or lost objects: {}", backup.gaps);
        Finding::warn("archive", node, found, "see the log of the node; docs/guides/backup.md")
    } else if backup.newest.is_none() {
        let found = format!("nothing can be restored from {place} yet");
        Finding::warn("archive", node, found, UNREACHABLE)
    } else {
        Finding::ok("archive", node, format!("archived to {place}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BackupPoint, doctor::Verdict};

    #[test]
    fn a_failed_attempt_or_a_gap_warns_and_a_minute_of_lag_fails() {
        let newest = Some(BackupPoint { time_ms: 1, revision: Some(1), sequence: 1, log_index: 1 });
        let well = || Backup { archive: Some("/backup".to_owned()), newest, ..Backup::default() };
        let away = || Backup { trouble: Some("away".to_owned()), ..well() };
        for (backup, expected) in [
            (Backup::default(), None),
            (well(), Some(Verdict::Ok)),
            (away(), Some(Verdict::Warn)),
            (Backup { newest: None, ..well() }, Some(Verdict::Warn)),
            (Backup { newest: None, gaps: 1, ..away() }, Some(Verdict::Fail)),
            (Backup { gaps: 1, ..well() }, Some(Verdict::Warn)),
            (Backup { lag_ms: 61_000.0, ..away() }, Some(Verdict::Fail)),
        ] {
            assert_eq!(archive("n1", &backup).map(|found| found.verdict), expected, "{backup:?}");
        }
    }
}
