//! The duration of syncs: a histogram for dashboards, the recent 99th percentile for the stall
//! budget, and the newest durations for the comparison with other nodes.

use std::{collections::VecDeque, time::Duration};

/// The upper bounds of the histogram's buckets; one more bucket has none.
const BUCKETS: [Duration; 16] = {
    let mut bounds = [Duration::from_micros(125); 16];
    let mut at = 1;
    while at < bounds.len() {
        bounds[at] = Duration::from_micros(125 << at);
        at += 1;
    }
    bounds
};
/// The number of syncs that the recent percentile is computed from.
const RECENT_MAX: usize = 1_000;
/// A batch counts as one sync for each of these bytes when disks are compared, so that a node that
/// catches up with large batches does not look slow.
const COMPARED_BYTES: u64 = 256 * 1024;

/// The duration of the log's writes, each including its sync, since start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyncStats {
    /// The number of syncs.
    pub count: u64,
    /// Their total duration.
    pub sum: Duration,
    /// For each bound, how many took at most that long (cumulative, as in Prometheus).
    pub buckets: Vec<(Duration, u64)>,
    /// The 99th percentile of the last 1,000; `None` before the first.
    pub recent_p99: Option<Duration>,
    /// The bytes written to the log, including frame headers and padding.
    pub bytes_written: u64,
}

/// Records the duration of syncs.
#[derive(Debug, Default)]
pub(crate) struct SyncRecorder {
    count: u64,
    sum: Duration,
    /// Not cumulative; the last bucket counts durations above every bound.
    buckets: [u64; BUCKETS.len() + 1],
    recent: VecDeque<Duration>,
    /// The newest durations per [`COMPARED_BYTES`] that were not taken yet.
    untaken: VecDeque<Duration>,
    bytes_written: u64,
}

impl SyncRecorder {
    pub(crate) fn record(&mut self, took: Duration, bytes: u64) {
        self.count += 1;
        self.sum += took;
        self.buckets[BUCKETS.partition_point(|bound| *bound < took)] += 1;
        if self.recent.len() == RECENT_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back(took);
        if self.untaken.len() == RECENT_MAX {
            self.untaken.pop_front();
        }
        let parts = u32::try_from(bytes.div_ceil(COMPARED_BYTES)).unwrap_or(u32::MAX);
        self.untaken.push_back(took / parts.max(1));
        self.bytes_written += bytes;
    }

    pub(crate) fn take(&mut self) -> Vec<Duration> {
        self.untaken.drain(..).collect()
    }

    pub(crate) fn stats(&self) -> SyncStats {
        let mut below = 0;
        let buckets = BUCKETS.iter().zip(&self.buckets).map(|(bound, count)| {
            below += count;
            (*bound, below)
        });
        SyncStats {
            count: self.count,
            sum: self.sum,
            buckets: buckets.collect(),
            recent_p99: self.recent_p99(),
            bytes_written: self.bytes_written,
        }
    }

    fn recent_p99(&self) -> Option<Duration> {
        let mut sorted: Vec<Duration> = self.recent.iter().copied().collect();
        sorted.sort_unstable();
        // The smallest value that at least 99 % do not exceed.
        let rank = (sorted.len() * 99).div_ceil(100);
        sorted.get(rank.checked_sub(1)?).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_taken_once_and_a_large_batch_counts_by_its_size() {
        let (mut recorder, ms) = (SyncRecorder::default(), Duration::from_millis);
        recorder.record(ms(1), 100);
        recorder.record(ms(16), 8 * COMPARED_BYTES);
        assert_eq!(recorder.take(), [ms(1), ms(2)]);
        assert_eq!(recorder.take(), []);
    }

    #[test]
    fn the_histogram_is_cumulative_and_the_p99_covers_only_recent_syncs() {
        let mut recorder = SyncRecorder::default();
        assert_eq!(recorder.stats().recent_p99, None);
        for _ in 0..2_000 {
            recorder.record(Duration::from_secs(9), 1);
        }
        for took_us in 1..=1_000 {
            recorder.record(Duration::from_micros(took_us), 1);
        }
        let stats = recorder.stats();
        assert_eq!((stats.count, stats.bytes_written), (3_000, 3_000));
        assert_eq!(stats.buckets[0], (Duration::from_micros(125), 125));
        assert_eq!(stats.buckets[3], (Duration::from_millis(1), 1_000));
        assert_eq!(stats.buckets[15].1, 1_000, "nine seconds exceed every bound");
        assert_eq!(stats.recent_p99, Some(Duration::from_micros(990)));
    }
}
