//! The faults of a disk, which scenarios control.

use std::{ops::RangeInclusive, time::Duration};

use mainstay_world::Rng;

/// The current behaviour of a disk.
#[derive(Debug, Clone)]
pub struct DiskFaults {
    /// The duration of a sync in milliseconds.
    pub sync_ms: RangeInclusive<u64>,
    /// How many of a thousand syncs are slow.
    pub slow_syncs_per_mille: u64,
    /// The duration of a slow sync in milliseconds.
    pub slow_sync_ms: RangeInclusive<u64>,
    /// The write throughput in bytes per second. A sync waits for all bytes written before it.
    pub bytes_per_s: u64,
    /// While true, no sync completes.
    pub stalled: bool,
    /// How many of the next file syncs fail with `EIO`.
    pub failing_syncs: u32,
    /// How many of the next writes fail with `EIO`.
    pub failing_writes: u32,
    /// How many of the next reads fail with `EIO`.
    pub failing_reads: u32,
    /// While true, files cannot be created, opened or listed, for lack of descriptors or memory.
    pub refuses_files: bool,
    /// How many of the next writes and syncs fail with a temporary error.
    pub transient_failures: u32,
    /// The capacity of the directory in bytes.
    pub capacity_bytes: u64,
}

impl Default for DiskFaults {
    fn default() -> Self {
        Self {
            sync_ms: 1..=2,
            slow_syncs_per_mille: 0,
            slow_sync_ms: 20..=80,
            bytes_per_s: 1 << 40,
            stalled: false,
            failing_syncs: 0,
            failing_writes: 0,
            failing_reads: 0,
            refuses_files: false,
            transient_failures: 0,
            capacity_bytes: 1 << 40,
        }
    }
}

impl DiskFaults {
    /// The duration of a sync after `written` bytes.
    pub(super) fn sync_duration(&self, written: u64, rng: &mut Rng) -> Duration {
        let slow = self.slow_syncs_per_mille > 0 && rng.per_mille(self.slow_syncs_per_mille);
        let range = if slow { &self.slow_sync_ms } else { &self.sync_ms };
        let transfer_ms = 1_000 * written / self.bytes_per_s;
        Duration::from_millis(rng.between(range.clone()) + transfer_ms)
    }
}

/// Consumes one failure. Returns whether there was one left.
pub(super) const fn take_failure(left: &mut u32) -> bool {
    let fails = *left > 0;
    *left = left.saturating_sub(1);
    fails
}
