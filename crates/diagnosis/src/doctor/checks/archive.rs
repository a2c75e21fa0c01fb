//! Checks whether the archive keeps up.

use mainstay_api::Backup;

use crate::{
    condition::{Condition, DoctorCheck},
    state::Severity,
    thresholds::ARCHIVE_LAG_MS,
};

/// The result for the archive as one node sees it; `None` if it has no archive, or the archive has a
/// successor.
pub(super) fn archive(backup: &Backup) -> Option<Condition> {
    let place = backup.archive.as_ref().filter(|_place| backup.successor.is_none())?;
    let unreachable = |severity, found: String| {
        let result = DoctorCheck::Archive.result(severity, found);
        result.advise("see mainstay backup status", "", "runbook/archive-unreachable.md")
    };
    Some(if let Some(trouble) = backup.trouble.clone() {
        let is_lost = backup.gaps > 0 && backup.newest.is_none();
        let is_critical = backup.lag_ms > ARCHIVE_LAG_MS || is_lost;
        unreachable(if is_critical { Severity::Critical } else { Severity::Warning }, trouble)
    } else if backup.gaps > 0 {
        let found = format!("{place} has gaps from outages or lost objects: {}", backup.gaps);
        let result = DoctorCheck::Archive.result(Severity::Warning, found);
        result.advise("see the log of the node", "", "guides/backup.md")
    } else if backup.newest.is_none() {
        unreachable(Severity::Warning, format!("nothing can be restored from {place} yet"))
    } else {
        DoctorCheck::Archive.result(Severity::Ok, format!("archived to {place}"))
    })
}

#[cfg(test)]
mod tests {
    use mainstay_api::BackupPoint;

    use super::*;

    #[test]
    fn a_failed_attempt_or_a_gap_warns_and_a_minute_of_lag_fails() {
        let newest = Some(BackupPoint { time_ms: 1, revision: Some(1), sequence: 1, log_index: 1 });
        let well = || Backup { archive: Some("/backup".to_owned()), newest, ..Backup::default() };
        let away = || Backup { trouble: Some("away".to_owned()), ..well() };
        for (backup, expected) in [
            (Backup::default(), None),
            (well(), Some(Severity::Ok)),
            (away(), Some(Severity::Warning)),
            (Backup { newest: None, ..well() }, Some(Severity::Warning)),
            (Backup { newest: None, gaps: 1, ..away() }, Some(Severity::Critical)),
            (Backup { gaps: 1, ..well() }, Some(Severity::Warning)),
            (Backup { lag_ms: 61_000.0, ..away() }, Some(Severity::Critical)),
        ] {
            assert_eq!(archive(&backup).map(|found| found.severity), expected, "{backup:?}");
        }
    }
}
