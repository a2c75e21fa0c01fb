//! Estimates the memory in use from the resident size of the process.
//!
//! An allocator keeps freed memory for later, so the resident size may never fall. A node that
//! relied on it alone would shed requests for ever after one peak. Two corrections prevent that:
//!
//! - Memory that the store has freed counts as free, until it is used again or returned to the
//!   system.
//! - A size near the limit that no longer grows, and that the store does not explain, is presumed to
//!   contain free memory. If that is wrong, the size grows and shedding resumes.

use std::time::Duration;

/// How long the size must not have grown to count as settled.
const SETTLED_AFTER: Duration = Duration::from_secs(5);

/// Growth by less than 1/400 of the limit is ignored.
const NOISE: u64 = 400;

/// The percentage of the limit that a settled size counts as: below the first threshold.
const SETTLED_PERCENT: u64 = 80;

/// Resident memory up to this multiple of the store's estimated memory is attributed to the store.
const STORE_OVERHEAD: u64 = 2;

/// One measurement, in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct MemorySample {
    pub(crate) resident: u64,
    /// The estimated memory of the store, without its cold values.
    pub(crate) stored: u64,
}

/// The estimate of the memory in use, corrected for what the allocator keeps.
#[derive(Debug, Default)]
pub(super) struct MemoryGauge {
    last: MemorySample,
    /// Freed by the store, and still resident.
    reusable: u64,
    /// The lowest resident size since it last grew, and the time of that growth.
    level: u64,
    grew_at: Duration,
    is_settled: bool,
}

impl MemoryGauge {
    pub(super) fn measure(&mut self, sizes: MemorySample, limit: Option<u64>, now: Duration) {
        // A process that shrinks has returned free memory, and one that grows had none to reuse.
        let spent = sizes.stored + sizes.resident.abs_diff(self.last.resident);
        self.reusable = (self.reusable + self.last.stored).saturating_sub(spent);
        if sizes.resident > self.level + limit.unwrap_or(0) / NOISE {
            (self.level, self.grew_at) = (sizes.resident, now);
        }
        self.level = self.level.min(sizes.resident);
        self.is_settled = now >= self.grew_at + SETTLED_AFTER;
        self.last = sizes;
    }

    /// The bytes in use at the last measurement.
    pub(super) fn used(&self, limit: Option<u64>) -> u64 {
        let used = self.last.resident.saturating_sub(self.reusable);
        match limit {
            Some(limit) if self.is_settled && used < limit => {
                used.min((limit / 100 * SETTLED_PERCENT).max(self.last.stored * STORE_OVERHEAD))
            }
            _ => used,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each step is the second, the resident size, the store's size, and the expected estimate.
    fn assert_estimates(steps: &[(u64, u64, u64, u64)]) {
        let (mut gauge, limit) = (MemoryGauge::default(), Some(1_000));
        for &(second, resident, stored, expected) in steps {
            gauge.measure(MemorySample { resident, stored }, limit, Duration::from_secs(second));
            assert_eq!(gauge.used(limit), expected, "at {second} s");
        }
    }

    #[test]
    fn memory_freed_by_a_compaction_counts_as_free_only_once() {
        assert_estimates(&[
            (0, 960, 700, 960),
            (60, 960, 700, 960),
            (61, 960, 100, 360),
            (62, 960, 200, 460),
            (63, 500, 200, 460),
        ]);
    }

    #[test]
    fn a_peak_that_has_passed_stops_counting_until_the_process_grows_again() {
        assert_estimates(&[
            (0, 960, 10, 960),
            (4, 961, 10, 961),
            (5, 961, 10, 800),
            (6, 970, 10, 970),
            (7, 1_000, 10, 1_000),
            (60, 1_000, 10, 1_000),
        ]);
    }
}
