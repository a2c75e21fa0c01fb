//! Metrics of locks, elections and semaphores.

use std::fmt;

use mainstay_service::LockStats;

use super::{collector::NodeMetricsCollector, page::MetricsEncoder};

impl NodeMetricsCollector {
    pub(super) fn locks(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let LockStats { holders, waiters, waits } = self.service.lock_stats();
        page.gauges(&[
            ("mainstay_lock_holders", "Keys that hold a lock", holders),
            ("mainstay_lock_waiters", "Keys that wait for a lock", waiters),
        ])?;
        let waits = waits
            .iter()
            .map(|(outcome, counts)| ([("outcome", (*outcome).to_owned())], counts.into()));
        let name = ("mainstay_lock_wait_seconds", "Durations of the requests that acquire a lock");
        page.labelled_histogram(name, waits)
    }
}
