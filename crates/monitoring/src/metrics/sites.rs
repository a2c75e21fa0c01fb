//! The metrics of the site, on nodes that have an archive.

use std::{fmt, time::Duration};

use super::page::MetricsEncoder;
use crate::{metrics::collector::NodeMetricsCollector, report::site_status};

impl NodeMetricsCollector {
    pub(super) fn site(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let Some(status) = self.sites.as_ref().map(site_status::of) else { return Ok(()) };
        let seconds = |ms: Option<u64>| Duration::from_millis(ms.unwrap_or(0)).as_secs_f64();
        let rto_ms = status.history.iter().rev().find_map(|event| event.rto_ms);
        page.gauges(&[
            (
                "mainstay_site_open",
                "Whether this site is the primary and takes writes",
                status.open.into(),
            ),
            ("mainstay_site_epoch", "Raised by every failover and switchover", status.epoch),
            (
                "mainstay_site_alarms",
                "Alarms that mainstay dr status shows",
                status.alarms.len() as u64,
            ),
        ])?;
        page.float_gauges(&[
            (
                "mainstay_site_permit_seconds",
                "For how long this node may count on the permit",
                seconds(status.permit_ms),
            ),
            (
                "mainstay_site_lag_seconds",
                "The age of the state of a standby",
                seconds(status.lag_ms),
            ),
            (
                "mainstay_site_last_rto_seconds",
                "How long the last promotion or drill of this site took",
                seconds(rto_ms),
            ),
        ])
    }
}
