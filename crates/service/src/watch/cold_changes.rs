//! Loads the cold values of changes: a replaced value only if a watch wants it.
//!
//! A revision is handed to watches whole. Its replaced values may exceed what all watches together
//! may hold, as after the deletion of gigabytes. Then each watch reads the revision by itself, and
//! only those end whose own share is too large.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use mainstay_kv::{
    Changes, ColdValue, LoadedValues, MissingValues, RevisionChanges, StoredChanges, StoredRevision,
};
use mainstay_replica::values::load::{ValueError, load_values};

/// The values of later revisions are loaded with those of the next one, up to this many bytes and
/// revisions.
const AHEAD_BYTES: usize = 1024 * 1024;
const AHEAD_REVISIONS: usize = 256;

/// The revisions that the hub has read and not dispatched.
#[derive(Default)]
pub(crate) struct PendingRevisions {
    revisions: VecDeque<StoredRevision>,
    loaded: LoadedValues,
    /// What the first revision waits for, until the hub takes it to load it.
    missing: Option<MissingValues>,
    /// The revision for which `loaded` was last extended.
    loaded_for: u64,
}

impl PendingRevisions {
    pub(crate) fn extend(&mut self, revisions: Vec<StoredRevision>) {
        self.revisions.extend(revisions);
    }

    pub(crate) fn first_revision(&self) -> Option<u64> {
        self.revisions.front().map(StoredRevision::revision)
    }

    /// Whether the replaced values that are `wanted` of the first revision exceed `bytes_max`.
    pub(crate) fn is_too_large(&self, wanted: impl Fn(&Bytes) -> bool, bytes_max: usize) -> bool {
        self.revisions.front().is_some_and(|first| is_too_large(first, wanted, bytes_max))
    }

    /// The first revision, unless it [waits for values](Self::take_missing). Which replaced values
    /// are `wanted` is decided now, because watches may have joined since it was read.
    pub(crate) fn pop(&mut self, wanted: impl Fn(&Bytes) -> bool) -> Option<Arc<RevisionChanges>> {
        let first = self.revisions.front_mut()?;
        if first.cold_values().next().is_some() {
            if first.wanted_values(&wanted).any(|it| self.loaded.get(it.reference()).is_none()) {
                self.missing = Some(self.missing_ahead(&wanted));
                return None;
            }
            first.omit_cold_previous(&wanted);
        }
        let first = self.revisions.pop_front()?.complete(&self.loaded);
        if self.revisions.is_empty() {
            self.loaded = LoadedValues::new();
        }
        Some(first.expect("its values are loaded"))
    }

    fn missing_ahead(&mut self, wanted: impl Fn(&Bytes) -> bool) -> MissingValues {
        let first = self.first_revision().unwrap_or(0);
        if std::mem::replace(&mut self.loaded_for, first) != first {
            self.loaded = LoadedValues::new();
        }
        let (mut missing, mut bytes) = (MissingValues::default(), 0);
        for revision in self.revisions.iter().take(AHEAD_REVISIONS) {
            bytes += revision.wanted_values(&wanted).map(ColdValue::bytes).sum::<usize>();
            if bytes > AHEAD_BYTES && !missing.is_empty() {
                break;
            }
            let lacks = |cold: &&ColdValue| self.loaded.get(cold.reference()).is_none();
            missing.extend(revision.wanted_values(&wanted).filter(lacks));
        }
        missing
    }

    pub(crate) const fn is_waiting(&self) -> bool {
        self.missing.is_some()
    }

    /// The values to load and [provide](Self::provide) before the next revision.
    pub(crate) const fn take_missing(&mut self) -> Option<MissingValues> {
        self.missing.take()
    }

    pub(crate) fn provide(&mut self, loaded: LoadedValues) {
        if !self.revisions.is_empty() {
            self.loaded.merge(loaded);
        }
    }
}

/// Loads past changes for one watch, which may want the `previous` pairs.
pub(crate) async fn load_changes(
    mut stored: StoredChanges,
    previous: bool,
) -> Result<Changes, ValueError> {
    for revision in &mut stored.revisions {
        revision.omit_cold_previous(|_key| previous);
    }
    let missing: MissingValues =
        stored.revisions.iter().flat_map(StoredRevision::cold_values).collect();
    let loaded =
        if missing.is_empty() { LoadedValues::new() } else { load_values(&missing).await? };
    let complete = |revision: StoredRevision| {
        Arc::unwrap_or_clone(revision.complete(&loaded).expect("its values are loaded"))
    };
    let revisions = stored.revisions.into_iter().map(complete).collect();
    Ok(Changes { revisions, next_revision: stored.next_revision })
}

/// The bytes of the values to load, with the replaced ones that are `wanted`.
pub(crate) fn cold_bytes(revision: &StoredRevision, wanted: impl Fn(&Bytes) -> bool) -> usize {
    revision.wanted_values(wanted).map(ColdValue::bytes).sum()
}

/// Whether the replaced values that are `wanted` exceed `bytes_max`.
pub(crate) fn is_too_large(
    revision: &StoredRevision,
    wanted: impl Fn(&Bytes) -> bool,
    bytes_max: usize,
) -> bool {
    cold_bytes(revision, wanted) - cold_bytes(revision, |_key| false) > bytes_max
}
