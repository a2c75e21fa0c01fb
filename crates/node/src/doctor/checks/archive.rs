//! Checks whether the archive keeps up.

use mainstay_client::Backup;

use super::Finding;

/// A write that waits longer than this also degrades the health of the node.
const LAG_MS_FAIL: f64 = 60_000.0;

const UNREACHABLE: &str = "see mainstay backup status; docs/runbook/archive-unreachable.md";

/// The finding about the archive as `node` sees it; `None` if it has no archive, or the archive has
/// a successor.
pub(super) fn archive(node: &str, backup: &Backup) -> Option<Finding> {
    let place = backup.archive.as_ref().filter(|_place| backup.successor.is_none())?;
    Some(if backup.lag_ms > LAG_MS_FAIL {
        let (seconds, why) =
            (backup.lag_ms / 1_000.0, backup.trouble.as_deref().unwrap_or("it is slow"));
        let found = format!("writes have not been archived for {seconds:.0} s: {why}");
        Finding::fail("archive", node, found, UNREACHABLE)
    } else if let Some(trouble) = &backup.trouble {
        Finding::warn("archive", node, trouble.clone(), UNREACHABLE)
    } else if backup.gaps > 0 {
        let found = format!("{place} has gaps from outages: {}", backup.gaps);
        Finding::warn("archive", node, found, "raise archive_log_bytes; docs/backup.md")
    } else {
        Finding::ok("archive", node, format!("archived to {place}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::Verdict;

    #[test]
    fn a_failed_attempt_or_a_gap_warns_and_a_minute_of_lag_fails() {
        let well = || Backup { archive: Some("/backup".to_owned()), ..Backup::default() };
        for (backup, wanted) in [
            (Backup::default(), None),
            (well(), Some(Verdict::Ok)),
            (Backup { trouble: Some("away".to_owned()), ..well() }, Some(Verdict::Warn)),
            (Backup { gaps: 1, ..well() }, Some(Verdict::Warn)),
            (Backup { lag_ms: 61_000.0, ..well() }, Some(Verdict::Fail)),
        ] {
            assert_eq!(archive("n1", &backup).map(|found| found.verdict), wanted, "{backup:?}");
        }
    }
}
