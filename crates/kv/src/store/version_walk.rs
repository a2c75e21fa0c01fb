//! A walk over all versions of a range of keys, in slices between which entries are applied.
//!
//! It sees the versions that existed when it began, except those that compaction frees meanwhile.
//! It reads no values and retains nothing, so the store does not know of it.

use crate::{KeyRange, key::Key, mvcc::bounds, store::Store, version_log::version::VersionRef};

/// The position of a walk; made by [`Store::walk_versions`].
#[derive(Debug)]
pub struct VersionWalk {
    /// The keys that are not begun yet; `None` after the last one.
    rest: Option<KeyRange>,
    /// The ordinal of the first version that was written after the walk began.
    end: u64,
    /// The key at which the last slice ended, and its next older version.
    unfinished: Option<(Key, VersionRef)>,
}

/// One version of a key.
#[derive(Debug, Clone, Copy)]
pub struct WalkedVersion<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The revision that wrote it.
    pub revision: u64,
    /// What it counts towards the quota.
    pub bytes: u64,
    /// Whether it is a deletion.
    pub is_deletion: bool,
    /// Whether it is the key's value now, and so no history.
    pub is_present: bool,
}

impl Store {
    /// Begins a walk over `range`.
    #[must_use]
    pub const fn walk_versions(&self, range: KeyRange) -> VersionWalk {
        VersionWalk { rest: Some(range), end: self.keyspace.log.next_ordinal(), unfinished: None }
    }

    /// Visits about `steps_max` more versions, in key order and the newest of each key first.
    /// Returns whether there may be more.
    pub fn walk_on(
        &self,
        walk: &mut VersionWalk,
        steps_max: usize,
        mut visit: impl FnMut(WalkedVersion<'_>),
    ) -> bool {
        let (log, end, mut left) = (&self.keyspace.log, walk.end, steps_max.max(1));
        // Returns where to go on, if the slice ends among the versions of the key.
        let mut visit_key =
            |key: &Key, mut next: VersionRef, mut is_newest: bool, left: &mut usize| {
                // The key differs if a snapshot has replaced the store.
                while let Some(version) =
                    log.get(next.ordinal()).filter(|version| version.key == *key)
                {
                    if *left == 0 && !is_newest {
                        return Some((key.clone(), next));
                    }
                    let is_deletion = version.is_tombstone();
                    visit(WalkedVersion {
                        key: key.as_slice(),
                        revision: version.mod_revision,
                        bytes: version.logical_bytes(),
                        is_deletion,
                        is_present: is_newest && !is_deletion,
                    });
                    (next, is_newest, *left) = (version.previous, false, left.saturating_sub(1));
                }
                None
            };
        walk.unfinished =
            walk.unfinished.take().and_then(|(key, next)| visit_key(&key, next, false, &mut left));
        if left == 0 {
            return true;
        }
        let Some(range) = walk.rest.take() else { return false };
        let keys =
            bounds(&range).into_iter().flat_map(|bounds| self.keyspace.index.range(bounds, log));
        let newest: Vec<VersionRef> = keys.take(left).collect();
        self.keyspace.prefetch(&newest);
        for newest in newest {
            let Some(key) = log.get(newest.ordinal()).map(|version| &version.key) else { continue };
            match log.newest_before(newest, end) {
                Some(first) if log.get(first.ordinal()).is_some() => {
                    walk.unfinished = visit_key(key, first, true, &mut left)
                }
                _newer_than_the_walk => left -= 1,
            }
            if left == 0 {
                let mut rest = range.clone();
                rest.start_after(key.as_slice());
                walk.rest = (range.end != crate::RangeEnd::Single).then_some(rest);
                return true;
            }
        }
        false
    }
}
