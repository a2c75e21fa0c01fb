//! The writes that a load has sent, and their comparison with what the store holds afterwards.

use std::collections::BTreeMap;

use bytes::Bytes;

/// What a client knows of its write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteOutcome {
    /// It was acknowledged, so it must never be lost.
    Acknowledged {
        /// Its revision.
        revision: u64,
    },
    /// It was refused without an effect.
    Refused,
    /// It may have taken effect.
    Unknown,
}

/// A key as it is read back.
#[derive(Debug, Clone)]
pub struct StoredKey {
    /// The key.
    pub key: Bytes,
    /// Its value; `None` if only keys were read.
    pub value: Option<Bytes>,
    /// The revision of its last write.
    pub mod_revision: u64,
    /// The number of its writes.
    pub version: u64,
}

/// The keys in which the store differs from the ledger, each list in ascending order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LedgerDifferences {
    /// Their newest acknowledged write is gone.
    pub lost: Vec<Bytes>,
    /// A write has taken effect more than once.
    pub repeated: Vec<Bytes>,
    /// They hold what was refused or never sent.
    pub unexpected: Vec<Bytes>,
}

/// The puts to keys that nothing else writes or deletes.
#[derive(Debug, Clone, Default)]
pub struct WriteLedger(BTreeMap<Bytes, KeyWrites>);

#[derive(Debug, Clone, Default)]
struct KeyWrites {
    /// The revision and the value of the newest acknowledged write.
    acknowledged: Option<(u64, Bytes)>,
    /// The values of the writes with an unknown outcome.
    unknown: Vec<Bytes>,
    /// The number of writes that were not refused.
    count: u64,
}

impl WriteLedger {
    /// Records a put.
    pub fn record(&mut self, key: Bytes, value: Bytes, outcome: WriteOutcome) {
        let writes = self.0.entry(key).or_default();
        match outcome {
            WriteOutcome::Acknowledged { revision } => {
                writes.acknowledged = writes.acknowledged.take().max(Some((revision, value)));
            }
            WriteOutcome::Unknown => writes.unknown.push(value),
            WriteOutcome::Refused => return,
        }
        writes.count += 1;
    }

    /// Adds the ledger of a client with other keys.
    pub fn append(&mut self, mut other: Self) {
        self.0.append(&mut other.0);
    }

    /// The keys with an acknowledged write, each with the revision of the newest one.
    pub fn acknowledged(&self) -> impl Iterator<Item = (&Bytes, u64)> {
        self.0.iter().filter_map(|(key, writes)| Some((key, writes.acknowledged.as_ref()?.0)))
    }

    /// Compares the ledger with all keys of the store below the load's prefix.
    #[must_use]
    pub fn compare(&self, stored: impl IntoIterator<Item = StoredKey>) -> LedgerDifferences {
        let mut differences = LedgerDifferences::default();
        let mut missing: BTreeMap<_, _> = self.acknowledged().collect();
        let never_sent = KeyWrites::default();
        for StoredKey { key, value, mod_revision, version } in stored {
            let writes = self.0.get(&key).unwrap_or(&never_sent);
            let has_value = |sent: &Bytes| value.as_ref().is_none_or(|value| value == sent);
            let is_explained = match &writes.acknowledged {
                Some((revision, _value)) if mod_revision < *revision => continue,
                Some((revision, value)) if mod_revision == *revision => has_value(value),
                _ => writes.unknown.iter().any(has_value),
            };
            if writes.count > 0 && version > writes.count {
                differences.repeated.push(key.clone());
            } else if !is_explained {
                differences.unexpected.push(key.clone());
                continue;
            }
            missing.remove(&key);
        }
        LedgerDifferences { lost: missing.into_keys().cloned().collect(), ..differences }
    }
}

#[cfg(test)]
mod tests {
    use super::{WriteOutcome::*, *};

    /// The numbers of lost, repeated and unexpected keys, if the key `k` is stored with this value,
    /// revision and version.
    fn counts(outcomes: &[WriteOutcome], stored: Option<(&'static str, u64, u64)>) -> [usize; 3] {
        let mut ledger = WriteLedger::default();
        for (value, outcome) in ["a", "b"].into_iter().zip(outcomes) {
            ledger.record("k".into(), value.into(), *outcome);
        }
        let found = ledger.compare(stored.map(|(value, mod_revision, version)| StoredKey {
            key: "k".into(),
            value: Some(value.into()),
            mod_revision,
            version,
        }));
        [found.lost.len(), found.repeated.len(), found.unexpected.len()]
    }

    #[test]
    fn a_store_may_hold_only_the_newest_acknowledged_write_or_a_later_one_of_unknown_outcome() {
        let (first, second) = (Acknowledged { revision: 5 }, Acknowledged { revision: 7 });
        for (outcomes, stored, wanted) in [
            (&[first][..], Some(("a", 5, 1)), [0, 0, 0]),
            (&[first, Unknown], Some(("b", 9, 2)), [0, 0, 0]),
            (&[Unknown], None, [0, 0, 0]),
            (&[first], None, [1, 0, 0]),
            (&[first, second], Some(("a", 5, 1)), [1, 0, 0]),
            (&[first], Some(("x", 5, 1)), [1, 0, 1]),
            (&[first], Some(("a", 6, 2)), [0, 1, 0]),
            (&[Refused], Some(("a", 5, 1)), [0, 0, 1]),
            (&[], Some(("a", 5, 1)), [0, 0, 1]),
        ] {
            assert_eq!(counts(outcomes, stored), wanted, "{outcomes:?}, {stored:?}");
        }
    }
}
