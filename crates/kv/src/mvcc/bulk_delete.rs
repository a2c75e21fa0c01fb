//! Large deletions, prepared before the entry is applied.
//!
//! A deletion writes a tombstone for every key, and applying an entry locks the store exclusively:
//! with a million keys all readers would wait for a second. So the tombstones are prepared in
//! advance, in steps that only read the store, and applying the entry appends them as whole chunks
//! of the log and swaps whole slabs of the index. A deletion stays atomic: readers see all of it or
//! nothing.
//!
//! ```text
//! Store::prepare        whether the next entry has large deletions, and which
//! Store::prepare_next   a bounded number of their tombstones            readers run in between
//! Store::apply_prepared the entry, without a step for each key
//! Store::clean_up           invisible clean-up: detach keys from leases, free memory    in steps again
//! ```
//!
//! A preparation never changes the result. It names the position in the log for which it was made;
//! if the deletion runs at another position, the preparation is ignored.

use std::collections::{BTreeSet, VecDeque};

use crate::{
    KeyRange,
    index::arena::StagedLeaves,
    key::Key,
    lease::LeaseTable,
    mvcc::{Keyspace, WriteTxn},
    version_log::{staged_versions::StagedVersions, version::VersionPosition},
};

/// The keys that a deletion covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum KeysToDelete {
    Range(KeyRange),
    Lease(u64),
}

/// A deletion with its prepared tombstones.
#[derive(Debug)]
pub(crate) struct BulkDelete {
    pub(crate) target: KeysToDelete,
    /// The position of the first tombstone.
    pub(crate) position: VersionPosition,
    pub(crate) tombstones: StagedVersions,
    /// The references of the index to them.
    pub(crate) leaves: StagedLeaves,
    /// Deleted keys with their leases, which have to be detached.
    pub(crate) leased: Vec<(Key, u64)>,
}

/// Prepared deletions and deferred clean-up; not part of the replicated state.
#[derive(Debug, Default)]
pub(crate) struct BulkDeletes {
    pub(crate) prepared: VecDeque<BulkDelete>,
    /// Deleted keys that are still attached to their leases.
    leased: Vec<(Key, u64)>,
    /// Key sets of ended leases; freeing them takes long and is deferred.
    ended: Vec<BTreeSet<Key>>,
}

impl BulkDeletes {
    /// The prepared deletion of these keys, if it was made for this position.
    pub(crate) fn take(
        &mut self,
        matches: impl FnOnce(&KeysToDelete) -> bool,
        write_txn: &WriteTxn,
        keyspace: &Keyspace,
    ) -> Option<BulkDelete> {
        let first = self.prepared.front()?;
        let is_here = first.position == write_txn.position()
            && first.tombstones.first() == keyspace.log.next_ordinal();
        if is_here && matches(&first.target) { self.prepared.pop_front() } else { None }
    }

    /// Defers detaching deleted keys from their leases.
    pub(crate) fn detach_later(&mut self, leased: Vec<(Key, u64)>) {
        if self.leased.is_empty() {
            self.leased = leased;
        } else {
            self.leased.extend(leased);
        }
    }

    /// Defers freeing the keys of an ended lease.
    pub(crate) fn free_later(&mut self, keys: BTreeSet<Key>) {
        self.ended.push(keys);
    }

    /// Whether deleted keys are still attached to leases.
    pub(crate) const fn has_keys_to_detach(&self) -> bool {
        !self.leased.is_empty()
    }

    /// Does a bounded part of the deferred clean-up; returns whether there is more.
    pub(crate) fn clean_up(&mut self, leases: &mut LeaseTable, keys_max: usize) -> bool {
        let kept = self.leased.len().saturating_sub(keys_max);
        let mut left = keys_max - (self.leased.len() - kept);
        for (key, lease) in self.leased.drain(kept..) {
            leases.detach(&key, lease);
        }
        while left > 0
            && let Some(keys) = self.ended.last_mut()
        {
            if keys.pop_last().is_none() {
                self.ended.pop();
            }
            left -= 1;
        }
        if self.leased.is_empty() {
            self.leased = Vec::new();
        }
        self.has_deferred_cleanup()
    }

    pub(crate) const fn has_deferred_cleanup(&self) -> bool {
        !(self.leased.is_empty() && self.ended.is_empty())
    }
}

impl Keyspace {
    /// Deletes the keys whose tombstones were prepared for this position.
    pub(crate) fn delete_prepared(
        &mut self,
        write_txn: &mut WriteTxn,
        tombstones: StagedVersions,
        leaves: StagedLeaves,
    ) {
        self.bytes += tombstones.bytes();
        write_txn.skip(tombstones.len());
        self.live_count -= tombstones.len();
        self.log.append(tombstones);
        self.index.commit(leaves, &self.log);
    }
}
