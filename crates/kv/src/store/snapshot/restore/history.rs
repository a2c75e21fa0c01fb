//! Building a store from all versions of another one, outside any log.
//!
//! The versions pass the same checks as those of a snapshot, so a snapshot of the result can be
//! restored. Nothing is compacted here: the caller leaves out what compaction has freed.

use super::{COUNT_MAX, StoreRestorer};
use crate::{
    query::KeyValue,
    store::{Store, value_placement::ValuePlacement},
    version_log::version::Version,
};

/// A store that is being given its keys with their history.
#[derive(Debug)]
pub struct HistoryLoader(StoreRestorer);

impl HistoryLoader {
    /// Continues `store`, which has its settings, leases and users, and has never had a key.
    ///
    /// # Errors
    /// What contradicts itself.
    pub fn new(
        mut store: Store,
        revision: u64,
        compact_revision: u64,
    ) -> Result<Self, &'static str> {
        assert_eq!(store.version_work_count(), 0, "the store has never had a key");
        if !(compact_revision.max(1)..=COUNT_MAX).contains(&revision) {
            return Err("its revisions contradict each other");
        }
        store.keyspace.revision = revision;
        store.keyspace.compact_revision = compact_revision;
        Ok(Self(StoreRestorer { store, ..StoreRestorer::new() }))
    }

    /// Adds the next version in the order of revisions. A deletion has only its key and its
    /// `mod_revision`.
    ///
    /// # Errors
    /// What contradicts the versions before it.
    pub fn push(&mut self, pair: KeyValue, sub_revision: u32) -> Result<(), &'static str> {
        self.0.version(Version::of_pair(pair, sub_revision))
    }

    /// Access to move out the values that were added so far.
    pub const fn placement(&mut self) -> ValuePlacement<'_> {
        self.0.placement()
    }

    /// The store.
    #[must_use]
    pub fn finish(self) -> Store {
        self.0.store
    }
}
