//! Finds the groups of watches that include a key.
//!
//! Groups of single keys are in an ordered set and those of ranges in an interval tree, so the cost
//! of an event depends on the number of its own groups, not on the million that watch other keys.

use std::collections::BTreeSet;

use bytes::Bytes;
use mainstay_kv::{KeyRange, RangeEnd};

use crate::watch::interval_tree::{Interval, IntervalTree};

/// Groups by their range.
#[derive(Debug, Default)]
pub(crate) struct WatchIndex {
    keys: BTreeSet<(Bytes, u64)>,
    ranges: IntervalTree,
}

impl WatchIndex {
    /// Adds the group `id` of `range`.
    pub(crate) fn insert(&mut self, range: &KeyRange, id: u64) {
        match &range.end {
            RangeEnd::Single => {
                self.keys.insert((range.start.clone(), id));
            }
            RangeEnd::Before(end) => self.ranges.insert(&range.start, &Some(end.clone()), id),
            RangeEnd::Unbounded => self.ranges.insert(&range.start, &None, id),
        }
    }

    /// Removes a group.
    pub(crate) fn remove(&mut self, range: &KeyRange, id: u64) {
        match &range.end {
            RangeEnd::Single => {
                self.keys.remove(&(range.start.clone(), id));
            }
            RangeEnd::Before(end) => self.ranges.remove(&range.start, &Some(end.clone()), id),
            RangeEnd::Unbounded => self.ranges.remove(&range.start, &None, id),
        }
    }

    /// The groups of exactly this range.
    pub(crate) fn ids_of(&self, range: &KeyRange) -> Vec<u64> {
        match &range.end {
            RangeEnd::Single => self.of_key(&range.start).collect(),
            RangeEnd::Before(end) => self.ranges.ids_of(&range.start, &Some(end.clone())).to_vec(),
            RangeEnd::Unbounded => self.ranges.ids_of(&range.start, &None).to_vec(),
        }
    }

    /// Calls `found` with every group that includes `key`. If it stops after `ranges_max` ranges, it
    /// returns the last, which the next call takes as `after`.
    pub(crate) fn watching(
        &self,
        key: &Bytes,
        after: Option<&Interval>,
        ranges_max: usize,
        found: &mut impl FnMut(u64),
    ) -> Option<Interval> {
        if after.is_none() && !self.keys.is_empty() {
            self.of_key(key).for_each(&mut *found);
        }
        self.ranges.containing(key, after, ranges_max, found)
    }

    fn of_key(&self, key: &Bytes) -> impl Iterator<Item = u64> {
        let from_key = self.keys.range((key.clone(), 0)..);
        from_key.map_while(move |(other, id)| (other == key).then_some(*id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_finds_its_own_watchers_and_those_of_its_ranges() {
        let mut index = WatchIndex::default();
        let key = KeyRange::key(Bytes::from_static(b"app/a"));
        let prefix = KeyRange::prefix(Bytes::from_static(b"app/"));
        index.insert(&key, 1);
        index.insert(&prefix, 2);
        index.insert(&KeyRange::all(), 3);
        index.insert(&KeyRange::key(Bytes::from_static(b"app/b")), 4);
        let watching = |index: &WatchIndex, key: &'static str| {
            let (key, mut ids) = (Bytes::from(key), Vec::new());
            let mut after = index.watching(&key, None, 1, &mut |id| ids.push(id));
            while after.is_some() {
                after = index.watching(&key, after.as_ref(), 1, &mut |id| ids.push(id));
            }
            ids.sort_unstable();
            ids
        };
        assert_eq!(watching(&index, "app/a"), [1, 2, 3]);
        assert_eq!(watching(&index, "app/c"), [2, 3]);
        assert_eq!(watching(&index, "b"), [3]);
        assert_eq!((index.ids_of(&key), index.ids_of(&prefix)), (vec![1], vec![2]));
        index.remove(&key, 1);
        index.remove(&prefix, 2);
        assert_eq!(watching(&index, "app/a"), [3]);
    }
}
