//! A point of a cluster's history: the store after one entry of the log.

use mainstay_kv::SitePoint;
use mainstay_storage::LogPosition;
use serde::{Deserialize, Serialize};

/// The store after an entry of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    /// That entry.
    pub position: LogPosition,
    /// The store's sequence.
    pub sequence: u64,
    /// The leader's wall clock at the newest command, in milliseconds since 1970. It never goes
    /// back within a chain.
    pub wall_ms: u64,
    /// Revision and hash of the store. `None` if the archiver had not noted them for this entry,
    /// which happens when it catches up after a long outage.
    pub state: Option<StoreState>,
}

/// What identifies the content of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreState {
    /// The store's revision.
    pub revision: u64,
    /// Its hash, [`Store::hash`](mainstay_kv::Store::hash).
    pub hash: u128,
}

impl From<SitePoint> for Point {
    fn from(point: SitePoint) -> Self {
        let SitePoint { index, term, sequence, revision, wall_ms, hash } = point;
        let state = Some(StoreState { revision, hash });
        Self { position: LogPosition { index, term }, sequence, wall_ms, state }
    }
}

impl Point {
    /// Whether `self` and `other` are the same entry. Only one of them may know the store's state.
    #[must_use]
    pub fn is_same_entry(&self, other: &Self) -> bool {
        self.position == other.position && self.sequence == other.sequence
    }
}
