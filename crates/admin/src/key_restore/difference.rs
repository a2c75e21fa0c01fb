//! The difference between two states of a range of keys, and the transactions that undo it.

use std::collections::BTreeMap;

use bytes::Bytes;
use mainstay_api::{KeyChange, KeyRestoreResult};
use mainstay_kv::{
    KeyValue,
    command::{Compare, Delete, KeyRange, Operand, Operation, Put, Relation, Txn},
};

/// The maximum number of keys in a transaction: the default limit of a cluster.
const TXN_KEYS_MAX: usize = 128;

/// A transaction takes no further keys once it has reached this size.
const TXN_BYTES: usize = 512 * 1024;

/// The most changes that a report lists.
const LISTED_MAX: usize = 20;

/// The changes that restore the keys to their old state.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Difference {
    /// The changes, by key.
    changes: Vec<Change>,
    /// Keys that are as they were.
    pub unchanged: usize,
    /// Keys that differ, and are attached to a lease then or now.
    pub leased: usize,
}

/// One change.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Change {
    /// The key is missing, or has another value.
    Write {
        /// The key.
        key: Bytes,
        /// Its old value.
        value: Bytes,
        /// The revision of the present value; 0 if there is none.
        seen: u64,
    },
    /// The key did not exist.
    Delete {
        /// The key.
        key: Bytes,
        /// The revision of the present value.
        seen: u64,
    },
}

/// What became of the changes.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The number of keys that were written or deleted.
    pub written: usize,
    /// The keys that were written by others since they were read.
    pub skipped: Vec<Bytes>,
}

impl Outcome {
    /// Adds it to the report `result`.
    pub fn add_to(self, result: &mut KeyRestoreResult, skipped_max: usize) {
        result.done += self.written as u64;
        result.overtaken += self.skipped.len() as u64;
        result.skipped.extend(self.skipped.into_iter().take(skipped_max - result.skipped.len()));
    }
}

impl Difference {
    /// The difference from the pairs of `now` to those of `then`.
    #[must_use]
    pub fn between(then: &BTreeMap<Bytes, KeyValue>, now: &BTreeMap<Bytes, KeyValue>) -> Self {
        let mut difference = Self::default();
        for (key, old) in then {
            let present = now.get(key);
            let seen = present.map_or(0, |pair| pair.mod_revision);
            if present.is_some_and(|pair| (&pair.value, pair.lease) == (&old.value, old.lease)) {
                difference.unchanged += 1;
            } else if old.lease != 0 || present.is_some_and(|pair| pair.lease != 0) {
                difference.leased += 1;
            } else {
                let (key, value) = (key.clone(), old.value.clone());
                difference.changes.push(Change::Write { key, value, seen });
            }
        }
        for (key, present) in now.iter().filter(|(key, _pair)| !then.contains_key(*key)) {
            if present.lease == 0 {
                let seen = present.mod_revision;
                difference.changes.push(Change::Delete { key: key.clone(), seen });
            } else {
                difference.leased += 1;
            }
        }
        difference.changes.sort_by(|one, other| one.key().cmp(other.key()));
        difference
    }

    /// Adds the difference of later keys.
    pub fn append(&mut self, later: Self) {
        self.changes.extend(later.changes);
        self.unchanged += later.unchanged;
        self.leased += later.leased;
    }

    /// The number of keys that were compared.
    pub(super) const fn keys(&self) -> usize {
        self.changes.len() + self.unchanged + self.leased
    }

    /// The size of the keys to write, with their values.
    pub(super) fn written_bytes(&self) -> usize {
        let writes = self.changes.iter().filter(|change| matches!(change, Change::Write { .. }));
        writes.map(Change::len).sum()
    }

    /// The number of keys to write.
    #[must_use]
    pub fn writes(&self) -> usize {
        self.changes.iter().filter(|change| matches!(change, Change::Write { .. })).count()
    }

    /// The number of keys to delete.
    #[must_use]
    pub fn deletions(&self) -> usize {
        self.changes.len() - self.writes()
    }

    /// Adds its counts and its first changes to the report `result`.
    pub fn add_to(&self, result: &mut KeyRestoreResult) {
        result.to_write += self.writes() as u64;
        result.to_delete += self.deletions() as u64;
        result.unchanged += self.unchanged as u64;
        result.leased += self.leased as u64;
        for change in self.changes.iter().take(LISTED_MAX.saturating_sub(result.changes.len())) {
            let mut listed = KeyChange::default();
            listed.key = change.key().clone();
            listed.deletes = matches!(change, Change::Delete { .. });
            result.changes.push(listed);
        }
    }

    /// Makes the changes with `run`, which says whether the compares of a transaction held. A batch
    /// whose compares fail is halved, until the keys that have changed are alone; that takes fewer
    /// than two transactions a key.
    ///
    /// # Errors
    /// The first error of `run`; `outcome` then has what was done before.
    pub async fn write<E, F: Future<Output = Result<bool, E>>>(
        &self,
        outcome: &mut Outcome,
        run: impl Fn(Txn) -> F,
    ) -> Result<(), E> {
        let mut batches = self.batches();
        batches.reverse();
        while let Some(batch) = batches.pop() {
            if run(transaction(batch)).await? {
                outcome.written += batch.len();
            } else if let [busy] = batch {
                outcome.skipped.push(busy.key().clone());
            } else {
                let (first, second) = batch.split_at(batch.len() / 2);
                batches.extend([second, first]);
            }
        }
        Ok(())
    }

    /// The changes in batches that fit into one transaction each.
    fn batches(&self) -> Vec<&[Change]> {
        let mut batches = Vec::new();
        let (mut first, mut bytes) = (0, 0);
        for (at, change) in self.changes.iter().enumerate() {
            if at > first && (at - first == TXN_KEYS_MAX || bytes + change.len() > TXN_BYTES) {
                batches.push(&self.changes[first..at]);
                (first, bytes) = (at, 0);
            }
            bytes += change.len();
        }
        if first < self.changes.len() {
            batches.push(&self.changes[first..]);
        }
        batches
    }
}

/// Makes `changes` on the condition that their keys are as they were seen.
fn transaction(changes: &[Change]) -> Txn {
    Txn {
        compares: changes.iter().map(Change::compare).collect(),
        success: changes.iter().map(Change::operation).collect(),
        failure: Vec::new(),
    }
}

impl Change {
    const fn key(&self) -> &Bytes {
        match self {
            Self::Write { key, .. } | Self::Delete { key, .. } => key,
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::Write { key, value, .. } => key.len() + value.len(),
            Self::Delete { key, .. } => key.len(),
        }
    }

    /// A compare that holds if the key has not changed since it was read.
    fn compare(&self) -> Compare {
        let (Self::Write { seen, .. } | Self::Delete { seen, .. }) = self;
        Compare {
            range: KeyRange::key(self.key().clone()),
            relation: Relation::Equal,
            operand: Operand::ModRevision(seen.cast_signed()),
        }
    }

    fn operation(&self) -> Operation {
        match self {
            Self::Write { key, value, .. } => Operation::Put(Put {
                key: key.clone(),
                value: Some(value.clone()),
                lease: Some(0),
                want_previous: false,
            }),
            Self::Delete { key, .. } => Operation::Delete(Delete {
                range: KeyRange::key(key.clone()),
                want_previous: false,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(pairs: &[(&'static str, usize, u64, u64)]) -> BTreeMap<Bytes, KeyValue> {
        let pair = |(key, len, mod_revision, lease): &(&'static str, usize, u64, u64)| {
            let key = Bytes::from_static(key.as_bytes());
            let pair = KeyValue {
                key: key.clone(),
                value: vec![b'v'; *len].into(),
                create_revision: 1,
                mod_revision: *mod_revision,
                version: 1,
                lease: *lease,
            };
            (key, pair)
        };
        pairs.iter().map(pair).collect()
    }

    #[test]
    fn changes_are_undone_and_keys_with_a_lease_are_left_alone() {
        let then = state(&[
            ("changed", 1, 2, 0),
            ("deleted", 2, 3, 0),
            ("same", 3, 4, 0),
            ("registered", 1, 5, 7),
            ("taken", 1, 6, 0),
        ]);
        let now = state(&[
            ("changed", 9, 12, 0),
            ("same", 3, 4, 0),
            ("new", 1, 13, 0),
            ("taken", 1, 14, 8),
            ("lock", 1, 15, 8),
        ]);
        let difference = Difference::between(&then, &now);
        let value = |len| Bytes::from(vec![b'v'; len]);
        let key = |key: &'static str| Bytes::from_static(key.as_bytes());
        assert_eq!(
            difference.changes,
            [
                Change::Write { key: key("changed"), value: value(1), seen: 12 },
                Change::Write { key: key("deleted"), value: value(2), seen: 0 },
                Change::Delete { key: key("new"), seen: 13 },
            ]
        );
        assert_eq!((difference.unchanged, difference.leased), (1, 3));
        assert_eq!((difference.writes(), difference.deletions()), (2, 1));
        let txn = transaction(&difference.changes);
        assert_eq!(txn.compares[1].operand, Operand::ModRevision(0), "it must still be missing");
    }

    #[test]
    fn transactions_are_bounded_in_keys_and_bytes() {
        let write = |number: usize, len| Change::Write {
            key: Bytes::from(format!("{number:05}")),
            value: vec![0; len].into(),
            seen: 0,
        };
        let many = Difference {
            changes: (0..300).map(|number| write(number, 1)).collect(),
            ..Difference::default()
        };
        let sizes = |difference: &Difference| -> Vec<usize> {
            difference.batches().iter().map(|batch| batch.len()).collect()
        };
        assert_eq!(sizes(&many), [128, 128, 44]);
        let large = Difference {
            changes: (0..5).map(|number| write(number, 200 * 1024)).collect(),
            ..Difference::default()
        };
        assert_eq!(sizes(&large), [2, 2, 1]);
        let huge = Difference { changes: vec![write(0, 1 << 20)], ..Difference::default() };
        assert_eq!(sizes(&huge), [1], "a value that is larger than the bound goes alone");
    }
}
