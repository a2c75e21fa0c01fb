//! The keys of locks and elections, and when one was last deleted.
//!
//! Such a key is named `NAME/LEASE`, after its lease in hexadecimal, as in etcd's recipes. A waiter
//! becomes the holder by a deletion, and learns of it by reading the keys of the lock. This is
//! derived state: it is no part of the hash or of snapshots.

use std::{collections::BTreeSet, ops::Bound};

use crate::{KeyRange, key::Key};

#[derive(Debug, Default)]
pub(crate) struct LockKeys {
    keys: BTreeSet<Key>,
    /// The sequence of the last deletion; `None` if that was, or may have been, the newest entry.
    /// A new store begins so, because a snapshot does not say when it was.
    last_release: Option<u64>,
}

impl LockKeys {
    pub(crate) fn attach(&mut self, key: &Key, lease: u64) {
        if is_named_after(key.as_slice(), lease) {
            self.keys.insert(key.clone());
        }
    }

    pub(crate) fn detach(&mut self, key: &Key, lease: u64) {
        if is_named_after(key.as_slice(), lease) && self.keys.remove(key) {
            self.last_release = None;
        }
    }

    /// Notes that the entry `sequence` is no longer the newest one.
    pub(crate) fn end_entry(&mut self, sequence: u64) {
        self.last_release.get_or_insert(sequence);
    }

    pub(crate) const fn last_release(&self) -> Option<u64> {
        self.last_release
    }

    pub(crate) fn has_key_in(&self, range: &KeyRange) -> bool {
        !self.keys.is_empty() && self.keys_in(range).next().is_some()
    }

    pub(crate) fn keys_in(&self, range: &KeyRange) -> impl Iterator<Item = &[u8]> {
        let from_start = (Bound::Included(Key::new(&range.start)), Bound::Unbounded);
        self.keys.range(from_start).map(Key::as_slice).take_while(|key| range.contains(key))
    }
}

fn is_named_after(key: &[u8], lease: u64) -> bool {
    // The longest name of a lease, and the slash before it.
    let tail = &key[key.len().saturating_sub(17)..];
    let name = tail.iter().rposition(|byte| *byte == b'/').map(|slash| &tail[slash + 1..]);
    let name = name.and_then(|name| str::from_utf8(name).ok());
    name.is_some_and(|name| u64::from_str_radix(name, 16) == Ok(lease))
}
