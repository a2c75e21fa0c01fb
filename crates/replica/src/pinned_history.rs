//! Reads every version that the store holds at one moment, while entries are applied.
//!
//! It is throttled like the writer of snapshots, so that reading gigabytes does not hold up writes.
//! Versions that compaction removes meanwhile are kept for it, up to a limit; a reader that exceeds
//! the limit has to start again.

use mainstay_kv::{
    HistoryIterator, HistoryIteratorInvalidated, HistoryVersion, LoadedValues, Store,
};

use crate::{
    scan_throttle::ScanThrottle,
    shared_store::SharedStore,
    values::load::{ValueError, load_values},
};

/// Readers of a large store may keep this part of it, even beyond their share of the memory limit.
const RETAINED_PART: u64 = 2;

/// The store's history as of one moment; pinned until this value is dropped.
pub struct PinnedKeyHistory {
    store: SharedStore,
    /// `Some` until this value is dropped.
    walk: Option<HistoryIterator>,
    applied_index: u64,
    applied_term: u64,
    throttle: ScanThrottle,
}

/// The rest of the history cannot be read; nothing else happened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HistoryError {
    /// The store was replaced.
    #[error(transparent)]
    Lost(#[from] HistoryIteratorInvalidated),
    /// A cold value cannot be read.
    #[error(transparent)]
    Value(#[from] ValueError),
    /// Compaction freed too much meanwhile.
    #[error(
        "{bytes} bytes were compacted while the history was read, too many to keep for a reader; \
         begin again, and read faster"
    )]
    TooSlow {
        /// What was kept.
        bytes: u64,
    },
}

impl PinnedKeyHistory {
    /// Pins the history of `store` as of now.
    pub fn begin(store: SharedStore) -> Self {
        // The store may be some entries ahead of this index, never behind.
        let applied_index = *store.applied_index().borrow();
        let applied_term = store.applied_term();
        let walk = Some(store.lock_mut().history_begin());
        Self { store, walk, applied_index, applied_term, throttle: ScanThrottle::default() }
    }

    /// The pinned moment, with the metadata that is available without reading the history.
    ///
    /// # Panics
    /// Never: the walk exists until this value is dropped.
    #[must_use]
    pub fn moment(&self) -> &HistoryIterator {
        self.walk.as_ref().expect("taken only by drop")
    }

    /// The history contains every entry up to this log index.
    #[must_use]
    pub const fn applied_index(&self) -> u64 {
        self.applied_index
    }

    /// The term of that entry.
    #[must_use]
    pub const fn applied_term(&self) -> u64 {
        self.applied_term
    }

    /// Begins with the first version again.
    pub const fn rewind(&mut self) {
        if let Some(walk) = &mut self.walk {
            walk.rewind();
        }
    }

    /// Passes the next versions to `show`, about `bytes_budget` logical bytes and at least one;
    /// `false` at the end. Entries are applied between two calls.
    ///
    /// # Errors
    /// [`HistoryError`]
    pub async fn next(
        &mut self,
        bytes_budget: u64,
        mut show: impl FnMut(HistoryVersion<'_>) + Send,
    ) -> Result<bool, HistoryError> {
        let Some(walk) = &mut self.walk else { return Ok(false) };
        let store = &self.store;
        let mut loaded = LoadedValues::new();
        // The slice is fixed, so each round leaves fewer of its values to go cold.
        let shown = loop {
            let next =
                |store: &Store| store.history_next_with(walk, bytes_budget, &loaded, &mut show);
            match self.throttle.work(|| store.read(next)) {
                Ok(shown) => break shown?,
                Err(missing) => loaded.merge(load_values(&missing).await?),
            }
        };
        let bytes = store.read(Store::retained_bytes);
        if bytes > store.memory_limit().retained_history_bytes().max(walk.bytes() / RETAINED_PART) {
            return Err(HistoryError::TooSlow { bytes });
        }
        self.throttle.pause().await;
        Ok(shown)
    }
}

impl Drop for PinnedKeyHistory {
    fn drop(&mut self) {
        if let Some(walk) = self.walk.take() {
            // Freed outside the lock, because it may be large.
            let released = self.store.lock_mut().history_end(walk);
            drop(released);
        }
    }
}
