//! Metrics of the background tasks: the restarted ones, and critical ones that have failed.

use std::fmt;

use mainstay_world::TaskReport;

use super::{collector::NodeMetricsCollector, page::MetricsEncoder};

impl NodeMetricsCollector {
    pub(super) fn tasks(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let reports = self.reliability.tasks.reports();
        let label = |report: &TaskReport| [("task", report.name.to_owned())];
        page.labelled_gauge(
            ("mainstay_task_failing", "Whether a background task has failed in the last minute"),
            reports.iter().map(|report| (label(report), f64::from(report.failing.is_some()))),
        )?;
        page.labelled_counter(
            ("mainstay_task_failures", "Panics and unexpected ends of a background task"),
            reports.iter().map(|report| (label(report), report.failures)),
        )
    }
}
