//! Metrics of restore drills, from the records of this node. They are missing until its first one.

use std::fmt;

use mainstay_api::{Drill, DrillPoint};

use super::{collector::NodeMetricsCollector, page::MetricsEncoder};

impl NodeMetricsCollector {
    pub(super) fn drills(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let drills = self.reliability.drills.newest(usize::MAX);
        let Some(latest) = drills.first() else { return Ok(()) };
        let failed = latest.error.is_some();
        page.gauges(&[(
            "mainstay_restore_drill_failed",
            "Whether the latest restore drill of this node failed",
            failed.into(),
        )])?;
        let succeeded = |drill: &&Drill| drill.error.is_none();
        let Some(success) = drills.iter().find(succeeded) else { return Ok(()) };
        let newest =
            drills.iter().filter(succeeded).find(|drill| drill.point() == DrillPoint::Newest);
        let newest = newest.unwrap_or(success);
        page.float_gauges(&[
            (
                "mainstay_restore_drill_success_timestamp_seconds",
                "When the latest successful restore drill of this node began",
                seconds(success.started_ms),
            ),
            (
                "mainstay_restore_drill_duration_seconds",
                "How long the latest successful restore of the newest point took (RTO)",
                seconds(newest.restore_ms),
            ),
            (
                "mainstay_restore_drill_lost_seconds",
                "Age of the newest archived write at that restore if later ones were missing (RPO)",
                seconds(newest.lost_ms),
            ),
        ])
    }
}

#[expect(clippy::cast_precision_loss, reason = "a time in seconds needs no more digits")]
fn seconds(ms: u64) -> f64 {
    ms as f64 / 1_000.0
}
