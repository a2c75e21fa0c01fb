//! A point of a cluster's history: the store after one entry of the log.

use mainstay_kv::{SiteLogPosition, Store, WALL_SKEW_MS_MAX};
use mainstay_storage::LogPosition;
use serde::{Deserialize, Serialize};

/// The least time that is assumed to have passed when the clocks cannot tell: a year.
pub(crate) const UNKNOWN_ELAPSED_MS: u64 = 365 * 24 * 60 * 60 * 1_000;

/// The store after an entry of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePoint {
    /// That entry.
    pub position: LogPosition,
    /// The store's sequence.
    pub sequence: u64,
    /// The leader's wall clock at the newest command, in milliseconds since 1970. It jumps when
    /// that clock does, so it does not order points.
    pub wall_ms: u64,
    /// Revision and hash of the store. `None` if the archiver had not noted them for this entry,
    /// which happens when it catches up after a long outage.
    pub state: Option<StoreFingerprint>,
}

/// What identifies the content of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreFingerprint {
    /// The store's revision.
    pub revision: u64,
    /// Its hash, [`Store::hash`].
    pub hash: u128,
}

impl StoreFingerprint {
    pub(crate) fn of(store: &Store) -> Self {
        Self { revision: store.revision(), hash: store.hash() }
    }
}

impl From<SiteLogPosition> for RestorePoint {
    fn from(point: SiteLogPosition) -> Self {
        let SiteLogPosition { index, term, sequence, revision, wall_ms, hash } = point;
        let state = Some(StoreFingerprint { revision, hash });
        Self { position: LogPosition { index, term }, sequence, wall_ms, state }
    }
}

impl RestorePoint {
    /// The point before the first entry.
    pub(crate) const BEFORE_ALL: Self =
        Self { position: LogPosition { index: 0, term: 0 }, sequence: 0, wall_ms: 0, state: None };

    /// The point of `store`, whose last entry is at `position`.
    pub(crate) fn of_store(store: &Store, position: LogPosition) -> Self {
        let state = Some(StoreFingerprint::of(store));
        Self { position, sequence: store.sequence(), wall_ms: store.wall_ms(), state }
    }

    /// The store's revision, if its state is known.
    pub(crate) fn revision(&self) -> Option<u64> {
        self.state.map(|state| state.revision)
    }

    /// Whether `self` and `other` are the same entry. Only one of them may know the store's state.
    #[must_use]
    pub fn is_same_entry(&self, other: &Self) -> bool {
        self.position == other.position && self.sequence == other.sequence
    }
}

/// An upper bound of the time since a write at `written_ms`, for the jump of revisions.
///
/// A write in the future means that one of the two clocks is wrong, and any time may have passed.
/// The bound then still grows with `now_ms`, so that a later restore jumps further than an earlier
/// one.
pub(crate) fn elapsed_at_most(written_ms: u64, now_ms: u64) -> u64 {
    match written_ms.saturating_sub(now_ms) {
        0..=WALL_SKEW_MS_MAX => now_ms.saturating_sub(written_ms),
        ahead_ms => UNKNOWN_ELAPSED_MS + UNKNOWN_ELAPSED_MS.saturating_sub(ahead_ms),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_in_the_future_counts_as_long_ago() {
        assert_eq!(elapsed_at_most(1_000, 4_000), 3_000);
        assert_eq!(elapsed_at_most(4_200, 4_000), 0, "ordinary skew");
        let future_ms = UNKNOWN_ELAPSED_MS / 6;
        assert!(elapsed_at_most(future_ms, 4_000) > UNKNOWN_ELAPSED_MS);
        assert_eq!(elapsed_at_most(future_ms, 5_000), elapsed_at_most(future_ms, 4_000) + 1_000);
        assert_eq!(elapsed_at_most(u64::MAX, 4_000), UNKNOWN_ELAPSED_MS);
    }
}
