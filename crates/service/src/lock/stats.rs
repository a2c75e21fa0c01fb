//! Counts of holders and waiters, and how long calls have waited.

use std::time::Duration;

use mainstay_kv::{KeyRange, Store, lock_key};
use mainstay_replica::histogram::{DurationCounts, DurationHistogram};

use crate::lock::{LockError, LockGrant, queue::KEYS_MAX};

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
    /// `result` is `None` if the caller has gone.
    pub(crate) fn record(&self, result: Option<&Result<LockGrant, LockError>>, took: Duration) {
        let [granted, refused, abandoned, failed] = &self.0;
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

    /// It counts by the names of the keys alone, and at most [`KEYS_MAX`] of them.
    pub(crate) fn stats(&self, store: &Store) -> LockStats {
        let (mut holders, mut waiters, mut ahead) = (0, 0, (None, 0));
        for (key, _count) in store.lock_keys(&KeyRange::all()).zip(0..KEYS_MAX) {
            let (name, limit) = lock_key::parse(key);
            let count = if ahead.0 == Some(name) { ahead.1 } else { 0 };
            *(if count < limit { &mut holders } else { &mut waiters }) += 1;
            ahead = (Some(name), count + 1);
        }
        let waits = std::array::from_fn(|at| (OUTCOMES[at], self.0[at].counts()));
        LockStats { holders, waiters, waits }
    }
}
