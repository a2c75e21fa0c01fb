//! Finds a key that some path through a transaction changes twice.
//!
//! Each put and delete is looked up in ordered sets once for each level of nesting around it, so
//! the time is O(n log n). The limits on size and depth are checked in `validation`.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    command::Operation,
    key_range::{KeyRange, RangeEnd},
};

/// A key that some path through `operations` changes twice. Deletes may overlap each other.
pub(crate) fn changed_twice(operations: &[Operation]) -> Option<&[u8]> {
    match operations {
        [Operation::Put(_) | Operation::Delete(_) | Operation::Range(_)] => None,
        _ => WriteSet::of(operations).err(),
    }
}

/// The keys that the paths through a list of operations change.
#[derive(Default)]
struct WriteSet<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Vec<&'a KeyRange>,
}

impl<'a> WriteSet<'a> {
    /// The changes of a list, or a key that some path changes twice.
    fn of(operations: &'a [Operation]) -> Result<Self, &'a [u8]> {
        let (mut all, mut deleted) = (Self::default(), RangeUnion::default());
        let (mut puts, mut deletes): (Vec<&[u8]>, Vec<&KeyRange>) = (Vec::new(), Vec::new());
        for operation in operations {
            match operation {
                Operation::Range(_) => {}
                Operation::Put(put) => puts.push(&put.key),
                Operation::Delete(delete) => deletes.push(&delete.range),
                // Only one branch runs, so both may change the same keys.
                Operation::Txn(nested) => {
                    for branch in [&nested.success, &nested.failure] {
                        let changes = Self::of(branch)?;
                        puts.extend(changes.puts);
                        deletes.extend(changes.deletes);
                    }
                }
            }
            let is_changed = |key: &&[u8]| all.puts.contains(key) || deleted.contains(key);
            let put_again = puts.iter().copied().find(is_changed);
            if let Some(key) = put_again.or_else(|| deletes.iter().find_map(|of| all.put_in(of))) {
                return Err(key);
            }
            deletes.iter().for_each(|range| deleted.insert(range));
            all.puts.extend(puts.drain(..));
            all.deletes.append(&mut deletes);
        }
        Ok(all)
    }

    /// The first key in `range` that is put.
    fn put_in(&self, range: &'a KeyRange) -> Option<&'a [u8]> {
        self.puts.range(&range.start[..]..).next().copied().filter(|key| range.contains(key))
    }
}

/// The union of ranges of keys.
#[derive(Default)]
struct RangeUnion<'a> {
    keys: BTreeSet<&'a [u8]>,
    /// Disjoint intervals by their start.
    intervals: BTreeMap<&'a [u8], IntervalEnd<'a>>,
}

/// The end of an interval; the derived order is that of the keys.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum IntervalEnd<'a> {
    Before(&'a [u8]),
    Unbounded,
}

impl<'a> RangeUnion<'a> {
    fn insert(&mut self, range: &'a KeyRange) {
        let start = &range.start[..];
        let mut end = match &range.end {
            RangeEnd::Single => {
                self.keys.insert(start);
                return;
            }
            RangeEnd::Before(end) if *end <= range.start => return,
            RangeEnd::Before(end) => IntervalEnd::Before(end),
            RangeEnd::Unbounded => IntervalEnd::Unbounded,
        };
        let start = self.interval_with(start).unwrap_or(start);
        while let Some((&next, &next_end)) = self.intervals.range(start..).next()
            && IntervalEnd::Before(next) < end
        {
            end = end.max(next_end);
            self.intervals.remove(next);
        }
        self.intervals.insert(start, end);
    }

    fn contains(&self, key: &'a [u8]) -> bool {
        self.keys.contains(key) || self.interval_with(key).is_some()
    }

    /// The start of the interval that contains `key`.
    fn interval_with(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        let (start, end) = self.intervals.range(..=key).next_back()?;
        (IntervalEnd::Before(key) < *end).then_some(*start)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::{
        collection::vec,
        prelude::*,
        test_runner::{Config, RngSeed, TestRunner},
    };

    use super::*;
    use crate::command::{Delete, Put, Txn};

    fn put(key: Bytes) -> Operation {
        Operation::Put(Put { key, value: None, lease: None, want_previous: false })
    }

    fn delete(start: Bytes, end: RangeEnd) -> Operation {
        Operation::Delete(Delete { range: KeyRange { start, end }, want_previous: false })
    }

    fn operations() -> impl Strategy<Value = Vec<Operation>> {
        let key = || vec(0..5_u8, 1..3).prop_map(Bytes::from);
        let end = prop_oneof![
            3 => Just(RangeEnd::Single),
            8 => key().prop_map(RangeEnd::Before),
            1 => Just(RangeEnd::Unbounded),
        ];
        let deletes = (key(), end).prop_map(|(start, end)| delete(start, end));
        let leaf = prop_oneof![1 => key().prop_map(put), 2 => deletes];
        let operation = leaf.prop_recursive(3, 12, 3, |inner| {
            (vec(inner.clone(), 0..3), vec(inner, 0..3)).prop_map(|(success, failure)| {
                Operation::Txn(Txn { compares: Vec::new(), success, failure })
            })
        });
        vec(operation, 0..7)
    }

    /// The puts and deletes on all paths through an operation.
    fn leaves(operation: &Operation) -> Vec<&Operation> {
        let Operation::Txn(txn) = operation else { return vec![operation] };
        txn.success.iter().chain(&txn.failure).flat_map(leaves).collect()
    }

    /// The rule as it is defined, which compares all pairs.
    fn has_conflict(operations: &[Operation]) -> bool {
        let conflict = |pair: (&Operation, &Operation)| match pair {
            (Operation::Put(one), Operation::Put(other)) => one.key == other.key,
            (Operation::Put(put), Operation::Delete(delete))
            | (Operation::Delete(delete), Operation::Put(put)) => delete.range.contains(&put.key),
            _ => false,
        };
        operations.iter().enumerate().any(|(at, operation)| {
            let mut earlier = operations[..at].iter().flat_map(leaves);
            earlier.any(|one| leaves(operation).into_iter().any(|other| conflict((one, other))))
                || matches!(operation, Operation::Txn(txn)
                    if has_conflict(&txn.success) || has_conflict(&txn.failure))
        })
    }

    #[test]
    fn the_result_is_that_of_comparing_all_pairs_of_operations() {
        let rng_seed = RngSeed::Fixed(1);
        let config =
            Config { cases: 5_000, rng_seed, failure_persistence: None, ..Config::default() };
        let compared = TestRunner::new(config).run(&operations(), |operations| {
            prop_assert_eq!(changed_twice(&operations).is_some(), has_conflict(&operations));
            Ok(())
        });
        assert_eq!(compared, Ok(()));
    }

    #[test]
    fn the_last_of_many_operations_is_found_to_change_a_deleted_key() {
        let key = |number: u32| Bytes::copy_from_slice(&number.to_be_bytes());
        let pair =
            |n: u32| [put(key(3 * n)), delete(key(3 * n + 1), RangeEnd::Before(key(3 * n + 3)))];
        let mut operations: Vec<_> = (0..20_000).flat_map(pair).collect();
        assert_eq!(changed_twice(&operations), None);
        operations.push(put(key(3_002)));
        assert_eq!(changed_twice(&operations), Some(&key(3_002)[..]));
    }
}
