//! Counts of holders and waiters, and how long calls have waited.

use std::time::Duration;

use mainstay_kv::{KeyRange, Store, lock_key};
use mainstay_replica::histogram::{DurationCounts, DurationHistogram};

use crate::operations::locks::request::{KEYS_MAX, LockError, LockGrant};

/// The names of the ways in which a call ends, in the order of [`WaitDurations`].
const OUTCOMES: [&str; 4] = ["granted", "refused", "abandoned", "failed"];

/// The locks of the store, and the calls for them at this node.
#[derive(Debug, Clone)]
pub struct LockStats {
    /// The keys that are among the first of their lock, up to its limit.
    pub holders: u64,
    /// The other keys of locks.
    pub waiters: u64,
    /// The durations of the calls that acquire a lock, by the name of their outcome.
    pub waits: [(&'static str, DurationCounts); OUTCOMES.len()],
}

/// The durations of calls by their outcome, from 10 ms to five minutes.
#[derive(Default)]
pub(crate) struct WaitDurations([DurationHistogram<100>; OUTCOMES.len()]);

impl WaitDurations {
    /// Records how long a call for a lock took, in the histogram of its outcome. `result` is `None`
    /// if the caller disconnected first.
    pub(crate) fn record(&self, result: Option<&Result<LockGrant, LockError>>, took: Duration) {
        let [granted, refused, abandoned, failed] = &self.0;
        // The histogram `abandoned` counts callers that disconnected. `LockError::Abandoned` means
        // that this node could not continue, so it counts as a failure.
        let durations = match result {
            Some(Ok(_grant)) => granted,
            Some(Err(
                LockError::Service(_) | LockError::Interrupted(_) | LockError::Abandoned { .. },
            )) => failed,
            Some(Err(_refusal)) => refused,
            None => abandoned,
        };
        durations.record(took);
    }

    /// Returns the recorded durations, and counts the holders and waiters of all locks in `store`.
    /// The counts are estimates: they use only the names of the keys, and at most [`KEYS_MAX`]
    /// keys.
    pub(crate) fn stats(&self, store: &Store) -> LockStats {
        let waits = std::array::from_fn(|index| (OUTCOMES[index], self.0[index].counts()));
        let mut stats = LockStats { holders: 0, waiters: 0, waits };
        let mut current_lock = None;
        let mut keys_ahead = 0;
        for (key, _number) in store.lock_keys(&KeyRange::all()).zip(0..KEYS_MAX) {
            let (name, limit) = lock_key::parse(key);
            if current_lock != Some(name) {
                current_lock = Some(name);
                keys_ahead = 0;
            }
            if keys_ahead < limit {
                stats.holders += 1;
            } else {
                stats.waiters += 1;
            }
            keys_ahead += 1;
        }
        stats
    }
}
