//! The options, with the defaults for production.

use std::time::Duration;

use crate::disk::SECTOR_LEN;

const MIB: u64 = 1024 * 1024;

/// The smallest segment, which has room for its header and a frame.
pub(crate) const SEGMENT_BYTES_MIN: u64 = 4 * SECTOR_LEN as u64;

/// The most log that cold values justify; a start applies it in a few seconds.
const LOG_BYTES_BESIDE_COLD_MAX: u64 = 512 * MIB;

/// Sizes and intervals of a [`crate::Storage`].
#[derive(Debug, Clone)]
pub struct StorageOptions {
    /// The size limit of a segment in bytes. A batch that needs more gets a larger segment.
    pub segment_bytes: u64,
    /// The room of the first segment of a new or short log, in bytes. Each further segment is twice
    /// as large, up to `segment_bytes`. So the files grow with their use.
    pub first_segment_bytes: u64,
    /// New segments of a slow log are filled with zeros in steps of this many bytes.
    pub preallocate_step_bytes: u64,
    /// The size limit of a batch in bytes; a single entry may be larger.
    pub batch_bytes_max: usize,
    /// The entries that are kept in memory for readers, in bytes of payload. Entries that are not
    /// yet synced are always kept.
    pub cache_bytes: usize,
    /// At start, if the last segment holds at most this much, all of it is copied to the new
    /// segment and the old one is removed; otherwise only its last batch is copied.
    pub copy_bytes_max: u64,
    /// After this time without a write, a probe writes and syncs one sector to check the disk.
    pub probe_interval: Duration,
    /// While nothing else is written, the pause between two probes doubles up to this. `None`
    /// switches the probe off.
    pub probe_interval_max: Option<Duration>,
    /// The delay between publishing a failure and reporting it to callers, in which a leader can
    /// hand over.
    pub failure_report_delay: Duration,
    /// The interval for checking the free space, and for retries on a full disk.
    pub space_check_interval: Duration,
    /// The space reserved for one snapshot, in bytes; more if the last snapshot was larger.
    pub snapshot_reserve_bytes: u64,
    /// The bytes of log that are kept after a snapshot, and that are too few to trigger one.
    pub log_bytes_min: u64,
    /// A snapshot is synced whenever this many more bytes were written.
    pub snapshot_sync_bytes: u64,
    /// The time between two compactions of the store by a number of revisions, for the component
    /// that proposes them.
    pub revision_compaction_interval: Duration,
    /// For the component that moves values into value files; storage does not use them.
    pub values: ValueOptions,
}

/// Which values are moved into value files, and when; and which are compressed.
#[derive(Debug, Clone, Copy)]
pub struct ValueOptions {
    /// The oldest values are moved out while those in memory exceed this many bytes.
    pub cache_bytes: u64,
    /// Shorter values always stay in memory and do not count; `None` for the store's default.
    pub len_min: Option<usize>,
    /// The size from which a value file takes no further values, in bytes; less in a small store.
    pub file_bytes: u64,
    /// Values of this length or more are compressed; `None` compresses nothing.
    pub compress_len_min: Option<usize>,
}

impl Default for ValueOptions {
    fn default() -> Self {
        Self {
            cache_bytes: 128 * MIB,
            len_min: None,
            file_bytes: 64 * MIB,
            compress_len_min: Some(1024),
        }
    }
}

impl ValueOptions {
    /// Whether a value of `len` bytes is compressed, where the format allows it.
    #[must_use]
    pub fn compresses(&self, len: usize) -> bool {
        self.compress_len_min.is_some_and(|len_min| len >= len_min)
    }
}

impl Default for StorageOptions {
    fn default() -> Self {
        Self {
            segment_bytes: 16 * MIB,
            first_segment_bytes: MIB / 2,
            preallocate_step_bytes: MIB,
            batch_bytes_max: 2 * 1024 * 1024,
            cache_bytes: 16 * 1024 * 1024,
            copy_bytes_max: 8 * MIB,
            revision_compaction_interval: Duration::from_secs(1),
            probe_interval: Duration::from_secs(1),
            probe_interval_max: Some(Duration::from_secs(30)),
            failure_report_delay: Duration::from_millis(200),
            space_check_interval: Duration::from_secs(1),
            snapshot_reserve_bytes: 64 * MIB,
            log_bytes_min: 64 * MIB,
            snapshot_sync_bytes: 2 * MIB,
            values: ValueOptions::default(),
        }
    }
}

impl StorageOptions {
    /// # Panics
    /// If a size or the interval is 0, or a segment cannot hold a header and a frame.
    pub(crate) fn assert_valid(&self) {
        assert!(
            self.segment_bytes.min(self.first_segment_bytes) >= SEGMENT_BYTES_MIN,
            "a segment holds at least {SEGMENT_BYTES_MIN} bytes"
        );
        assert!(self.preallocate_step_bytes > 0, "segments are filled in steps of some bytes");
        assert!(self.batch_bytes_max > 0, "a batch holds some bytes");
        assert!(self.snapshot_sync_bytes > 0, "a snapshot is synced after some bytes");
        assert!(!self.space_check_interval.is_zero(), "a full disk is looked at with pauses");
    }

    /// The space that is kept free for the snapshot after one of `bytes`.
    /// Beside value files it may also contain values that wait to be moved out, and sparse
    /// files are freed by copying their live values first.
    pub(crate) fn reserve(&self, bytes: u64, has_values: bool) -> u64 {
        let for_values = self.values.file_bytes + self.values.cache_bytes / 4;
        self.snapshot_reserve_bytes.max(next_snapshot_bytes(bytes))
            + if has_values { for_values } else { 0 }
    }

    /// The room of the segment that a start creates for a log of `log_bytes`. It stays below that of
    /// a full segment, so that a start is quick. With few `free_bytes` it is small, because the next
    /// start cannot use what is left of it.
    pub(crate) fn start_segment_bytes(&self, log_bytes: u64, free_bytes: u64) -> u64 {
        if self.is_nearly_full(free_bytes) {
            return self.first_segment_bytes.min(free_bytes / 2).max(SEGMENT_BYTES_MIN);
        }
        log_bytes.min(self.segment_bytes / 2).max(self.first_segment_bytes)
    }

    /// The most log that a start copies, on a disk with `free_bytes`.
    pub(crate) fn start_copy_bytes(&self, free_bytes: u64) -> u64 {
        let limit =
            if self.is_nearly_full(free_bytes) { self.first_segment_bytes } else { u64::MAX };
        self.copy_bytes_max.min(limit)
    }

    /// Whether a start needs the space of the reserve.
    const fn is_nearly_full(&self, free_bytes: u64) -> bool {
        free_bytes < 2 * self.segment_bytes
    }

    /// The size of the segment that follows one of `len` bytes.
    pub(crate) fn next_segment_bytes(&self, len: u64) -> u64 {
        len.saturating_mul(2)
            .clamp(self.first_segment_bytes.min(self.segment_bytes), self.segment_bytes)
    }
}

/// The size that the snapshot after one of `bytes` may have: a quarter more.
pub(crate) const fn next_snapshot_bytes(bytes: u64) -> u64 {
    bytes + bytes / 4
}

/// The log that causes no snapshot of a store with `cold_bytes`, whose keys make each one costly. It
/// differs between nodes, so that a majority rarely writes snapshots at the same time.
pub(crate) fn log_bytes_beside(cold_bytes: u64, node_id: u64) -> u64 {
    let longest = (cold_bytes / 8).min(LOG_BYTES_BESIDE_COLD_MAX);
    longest / 2 + longest / 512 * (node_id % 256)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cold_values_put_off_a_snapshot_by_a_bounded_log_that_differs_between_nodes() {
        assert_eq!(log_bytes_beside(0, 255), 0);
        assert_eq!(log_bytes_beside(1024 * MIB, 0), 64 * MIB);
        assert_eq!([0, 255].map(|id| log_bytes_beside(u64::MAX, id) / MIB), [256, 511]);
    }
}
