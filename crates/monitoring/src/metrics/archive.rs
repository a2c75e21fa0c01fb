//! The metrics of the cluster's archive, on nodes that have one.

use std::{fmt, time::Duration};

use mainstay_disaster_recovery::RestorePoint;

use super::{collector::NodeMetricsCollector, page::MetricsEncoder};

impl NodeMetricsCollector {
    pub(super) fn archive(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let Some(sites) = &self.sites else { return Ok(()) };
        let status = sites.archiver().status();
        let seconds = |point: Option<RestorePoint>| {
            point.map_or(0.0, |point| Duration::from_millis(point.wall_ms).as_secs_f64())
        };
        page.gauges(&[
            (
                "mainstay_archive_writing",
                "Whether this node writes the archive: it leads",
                status.archives.into(),
            ),
            (
                "mainstay_archive_failing",
                "Whether the last attempt to use the archive failed",
                status.error.is_some().into(),
            ),
            ("mainstay_archive_segment", "The newest segment", status.newest_segment),
            (
                "mainstay_archive_log_bytes",
                "Bytes of log that are not archived yet, as far as this node knows",
                sites.archiver().unarchived_bytes(),
            ),
        ])?;
        page.counters(&[
            ("mainstay_archive_failures", "Failed attempts to use the archive", status.failures),
            (
                "mainstay_archive_gaps",
                "Times that archived points were lost, or the log was purged before it was archived",
                status.gaps,
            ),
        ])?;
        page.float_gauges(&[
            (
                "mainstay_archive_lag_seconds",
                "How long the oldest write that is not archived has been waiting",
                status.lag.as_secs_f64(),
            ),
            (
                "mainstay_archive_restorable_from_seconds",
                "The oldest time from which on every point can be restored, since 1970",
                seconds(status.oldest),
            ),
            (
                "mainstay_archive_restorable_to_seconds",
                "The time of the newest write that can be restored, since 1970",
                seconds(status.newest_restorable()),
            ),
        ])
    }
}
