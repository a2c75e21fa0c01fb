//! Metrics of the values in memory and in value files.

use std::fmt;

use super::{collector::NodeMetricsCollector, page::MetricsEncoder};

impl NodeMetricsCollector {
    pub(super) fn values(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let Some(storage) = self.log.storage() else { return Ok(()) };
        let (cached, cold) =
            self.replica.read(|store| (store.cached_value_bytes(), store.cold_value_bytes()));
        let (files, limit) = (storage.value_files().stats(), storage.value_options().cache_bytes);
        page.gauges(&[
            ("mainstay_value_cache_bytes", "Large values in memory", cached),
            ("mainstay_value_cache_bytes_max", "The configured size of the cache", limit),
            ("mainstay_cold_value_bytes", "Values that are on disk only", cold),
            ("mainstay_value_file_bytes", "The size of the value files", files.bytes),
        ])?;
        let reads = [("page_cache", files.cached_reads), ("disk", files.disk_reads)];
        page.labelled_counter(
            ("mainstay_cold_reads", "Reads of value files"),
            reads.map(|(source, count)| ([("source", source.to_owned())], count)),
        )
    }
}
