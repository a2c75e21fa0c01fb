//! Since when committed entries may have waited to be applied.
//!
//! A leader with a slow disk commits through the others, which then serve entries that it applies
//! only later. The commit index is sampled with each heartbeat, so writes cost nothing here.

use std::sync::Arc;

use mainstay_world::Instant;
use parking_lot::{Mutex, MutexGuard};

/// The samples that matter; clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct ApplyLag(Arc<Mutex<Samples>>);

#[derive(Debug, Default)]
struct Samples {
    /// When the newest commit index was sampled that is known to be applied.
    complete_as_of: Option<Instant>,
    /// A later sample, with its commit index.
    unapplied: Option<(Instant, u64)>,
}

impl ApplyLag {
    /// Records that at the time `now`, the log was `committed` and `applied` up to these indexes.
    ///
    /// Such samples bound how stale the store is. Once the commit index of a sample is applied, the
    /// store has everything that was committed at the time of that sample.
    pub(crate) fn record(&self, now: Instant, committed: u64, applied: u64) {
        let mut samples = self.advanced_to(applied);
        if committed <= applied {
            *samples = Samples { complete_as_of: Some(now), unapplied: None };
        } else {
            // An earlier unapplied sample is kept. If each new one replaced it, a store that always
            // lags a little would never catch up with any sample.
            samples.unapplied.get_or_insert((now, committed));
        }
    }

    /// The latest sampled time at which nothing after the index `applied` was committed. A store at
    /// that index is at most that stale.
    pub(crate) fn complete_at(&self, applied: u64) -> Option<Instant> {
        self.advanced_to(applied).complete_as_of
    }

    /// Locks the samples, and updates them for the `applied` index. A sample is a time and the
    /// commit index at that time. Once that index is applied, the store is complete as of that
    /// time.
    fn advanced_to(&self, applied: u64) -> MutexGuard<'_, Samples> {
        let mut samples = self.0.lock();
        if let Some((at, _index)) = samples.unapplied.take_if(|(_at, index)| *index <= applied) {
            samples.complete_as_of = Some(at);
        }
        samples
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_store_is_complete_as_of_the_last_sample_whose_commit_index_it_has_applied() {
        let (lag, start) = (ApplyLag::default(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        assert_eq!(lag.complete_at(5), None);
        lag.record(at(0), 5, 5);
        lag.record(at(50), 7, 5);
        lag.record(at(100), 9, 6);
        assert_eq!((lag.complete_at(6), lag.complete_at(7)), (Some(at(0)), Some(at(50))));
        lag.record(at(150), 9, 9);
        assert_eq!(lag.complete_at(9), Some(at(150)));
    }
}
