//! The hashes that the store had after recent entries, for the comparison with other members.
//!
//! They are kept by log index: equal indexes imply equal sequences, also at a standby whose
//! sequence goes back with a new base, and a replica that has skipped an entry differs instead of
//! seeming to lag. Batches end at other entries on each node, so all nodes keep the same
//! checkpoints, densely for the recent past and sparsely for a member that is far behind.

use std::collections::VecDeque;

use mainstay_kv::Store;

/// The distance between the checkpoints of each level, in entries.
const STRIDES: [u64; 3] = [1, 64, 4_096];

/// The checkpoints that each level keeps; the last level covers four million entries.
const CHECKPOINTS_MAX: usize = 1_024;

/// The first level has only the last entries of those that are committed together: under load the
/// second level is dense enough, and most entries cost nothing.
const LAST_ENTRIES: usize = 8;

/// The state of the store after an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HashCheckpoint {
    /// The log index.
    pub index: u64,
    /// The store's sequence after that entry.
    pub sequence: u64,
    /// Its revision.
    pub revision: u64,
    /// Its hash.
    pub hash: u128,
}

/// The checkpoints of the present store.
#[derive(Debug, Default)]
pub struct HashHistory {
    /// Each ascends by index.
    levels: [VecDeque<HashCheckpoint>; STRIDES.len()],
    /// Raised whenever the store was replaced.
    generation: u64,
}

impl HashHistory {
    /// Notes that `store` has applied the entry `index`, and that `waiting` more follow at once.
    pub fn record(&mut self, index: u64, store: &Store, waiting: usize) {
        if waiting >= LAST_ENTRIES && !index.is_multiple_of(STRIDES[1]) {
            return;
        }
        let (sequence, revision, hash) = (store.sequence(), store.revision(), store.hash());
        let checkpoint = HashCheckpoint { index, sequence, revision, hash };
        for (level, stride) in self.levels.iter_mut().zip(STRIDES) {
            if index.is_multiple_of(stride) {
                if level.len() == CHECKPOINTS_MAX {
                    level.pop_front();
                }
                level.push_back(checkpoint);
            }
        }
    }

    /// Forgets the hashes of a store that was replaced.
    pub fn clear(&mut self) {
        *self = Self { generation: self.generation + 1, ..Self::default() };
    }

    /// Changes whenever the history is cleared.
    pub const fn generation(&self) -> u64 {
        self.generation
    }

    /// The newest checkpoint.
    pub fn newest(&self) -> Option<HashCheckpoint> {
        self.levels[0].back().copied()
    }

    /// The newest checkpoint of each level that is not after `index`.
    pub fn upto(&self, index: u64) -> impl Iterator<Item = HashCheckpoint> {
        self.levels.iter().filter_map(move |level| {
            let after = level.partition_point(|checkpoint| checkpoint.index <= index);
            level.get(after.checked_sub(1)?).copied()
        })
    }

    /// The oldest few checkpoints of each level that are not before `index`. They are several,
    /// because another member's batches have ended elsewhere, so it lacks some of them.
    pub fn since(&self, index: u64) -> impl Iterator<Item = HashCheckpoint> {
        self.levels.iter().flat_map(move |level| {
            let first = level.partition_point(|checkpoint| checkpoint.index < index);
            level.range(first..).take(LAST_ENTRIES).copied()
        })
    }

    /// The hash after the entry `index`, if it is kept.
    pub fn hash_at(&self, index: u64) -> Option<u128> {
        self.upto(index).find(|checkpoint| checkpoint.index == index).map(|found| found.hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The history after `entries` entries that were committed `together` at a time.
    fn history(entries: u64, together: u64) -> HashHistory {
        let (mut history, store) = (HashHistory::default(), Store::new());
        for index in 1..=entries {
            let waiting = index.next_multiple_of(together).min(entries) - index;
            history.record(index, &store, usize::try_from(waiting).expect("is small"));
        }
        history
    }

    #[test]
    fn a_member_finds_a_checkpoint_near_its_position_at_another_whatever_the_batches() {
        let ahead = history(100_000, 333);
        assert!(ahead.levels.iter().all(|level| level.len() <= CHECKPOINTS_MAX));
        for (position, nearest) in [(100_000, 100_000), (99_000, 98_944), (10_000, 8_192)] {
            let asked = history(position, 1_000);
            let common = asked.upto(u64::MAX).find(|own| ahead.hash_at(own.index).is_some());
            assert_eq!(common.map(|common| common.index), Some(nearest));
        }
        assert_eq!(ahead.hash_at(100_001), None);
    }

    #[test]
    fn the_oldest_checkpoints_since_an_entry_come_from_every_level_that_has_some() {
        let history = history(200, 100);
        let since = |index| history.since(index).map(|found| found.index).collect::<Vec<_>>();
        assert_eq!(since(95), [95, 96, 97, 98, 99, 100, 128, 192, 128, 192]);
        assert_eq!(since(200), [200]);
        assert_eq!(history.since(201).next(), None);
    }

    #[test]
    fn the_hashes_of_a_replaced_store_are_forgotten() {
        let mut history = history(64, 1);
        history.clear();
        assert_eq!((history.hash_at(64), history.newest(), history.generation()), (None, None, 1));
    }
}
