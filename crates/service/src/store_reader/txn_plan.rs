//! Plans from which revision the pairs of a large transaction are read, so that its outcome need
//! not contain them.

use mainstay_kv::{Operation, OperationOutcome, RangeEnd, RangeQuery, Txn, TxnOutcome};

use crate::response::has_written;

/// Where the pairs of each operation of a transaction come from.
pub(crate) struct TxnReadPlan {
    success: Vec<KeyValueSource>,
    failure: Vec<KeyValueSource>,
}

enum KeyValueSource {
    Outcome,
    /// This query, at the revision before the transaction unless it names one.
    Before(RangeQuery),
    /// This query, at the revision of the transaction.
    After(RangeQuery),
    Nested(TxnReadPlan),
}

impl TxnReadPlan {
    /// Changes `txn` so that it returns no pairs that can be read from the history. The flags say
    /// whether an enclosing transaction may write before and after it.
    pub(crate) fn take_from(txn: &mut Txn, follows_write: bool, precedes_write: bool) -> Self {
        let sources = |branch: &mut [Operation]| {
            let (first, last) =
                (branch.iter().position(may_write), branch.iter().rposition(may_write));
            let source = |(at, operation)| {
                let follows_write = follows_write || first.is_some_and(|first| first < at);
                let precedes_write = precedes_write || last.is_some_and(|last| last > at);
                KeyValueSource::take_from(operation, follows_write, precedes_write)
            };
            branch.iter_mut().enumerate().map(source).collect()
        };
        Self { success: sources(&mut txn.success), failure: sources(&mut txn.failure) }
    }

    /// An entry for each operation in `outcome`, after which the store is at `revision`: the query
    /// for its pairs, if they are missing.
    pub(crate) fn queries(&self, outcome: &TxnOutcome, revision: u64) -> Vec<Option<RangeQuery>> {
        let mut queries = Vec::new();
        self.collect(outcome, revision - u64::from(has_written(outcome)), revision, &mut queries);
        queries
    }

    fn collect(
        &self,
        outcome: &TxnOutcome,
        before: u64,
        after: u64,
        queries: &mut Vec<Option<RangeQuery>>,
    ) {
        let at = |query: &RangeQuery, revision| {
            let revision = if query.revision == 0 { revision } else { query.revision };
            Some(RangeQuery { revision, ..query.clone() })
        };
        let sources = if outcome.succeeded { &self.success } else { &self.failure };
        for (source, outcome) in sources.iter().zip(&outcome.operations) {
            match (source, outcome) {
                (KeyValueSource::Nested(plan), OperationOutcome::Txn(nested)) => {
                    plan.collect(nested, before, after, queries);
                }
                (KeyValueSource::Before(query), _) => queries.push(at(query, before)),
                (KeyValueSource::After(query), _) => queries.push(at(query, after)),
                (KeyValueSource::Outcome | KeyValueSource::Nested(_), _) => queries.push(None),
            }
        }
    }
}

impl KeyValueSource {
    fn take_from(operation: &mut Operation, follows_write: bool, precedes_write: bool) -> Self {
        match operation {
            Operation::Range(query) if !query.count_only => {
                let source = match (follows_write && query.revision == 0, precedes_write) {
                    (false, _) => Self::Before(query.clone()),
                    (true, false) => Self::After(query.clone()),
                    (true, true) => return Self::Outcome,
                };
                // The operation stays, so that its permission and revision are checked.
                query.count_only = true;
                source
            }
            Operation::Delete(delete) if delete.want_previous && !follows_write => {
                delete.want_previous = false;
                Self::Before(RangeQuery::new(delete.range.clone()))
            }
            Operation::Txn(nested) => {
                Self::Nested(TxnReadPlan::take_from(nested, follows_write, precedes_write))
            }
            Operation::Range(_) | Operation::Put(_) | Operation::Delete(_) => Self::Outcome,
        }
    }
}

fn may_write(operation: &Operation) -> bool {
    match operation {
        Operation::Range(_) => false,
        Operation::Put(_) | Operation::Delete(_) => true,
        Operation::Txn(nested) => !nested.is_read_only(),
    }
}

/// A branch with at most this many operations on single keys is not expected to be refused.
const FEW_OPERATIONS: usize = 4;

/// Whether the response to `txn` may need [`Service::txn_in_parts`](crate::Service::txn_in_parts).
#[must_use]
pub fn may_need_parts(txn: &Txn) -> bool {
    let is_open_ended = |operation: &Operation| match operation {
        Operation::Range(query) => !query.count_only && query.range.end != RangeEnd::Single,
        Operation::Delete(delete) => delete.want_previous && delete.range.end != RangeEnd::Single,
        Operation::Put(_) => false,
        Operation::Txn(_) => true,
    };
    let has_pairs = |operation: &&Operation| !matches!(operation, Operation::Put(_));
    [&txn.success, &txn.failure].into_iter().any(|branch| {
        branch.iter().any(is_open_ended) || branch.iter().filter(has_pairs).count() > FEW_OPERATIONS
    })
}

#[cfg(test)]
mod tests {
    #![expect(clippy::disallowed_methods, reason = "these stores have no cold values")]

    use bytes::Bytes;
    use mainstay_kv::{Command, Compare, Delete, KeyRange, Operand, Outcome, Put, Relation};
    use proptest::{collection::vec, prelude::*, test_runner::RngSeed};

    use super::*;
    use crate::{store_reader::StoreReader as _, tests::store::TestStore};

    fn operation() -> impl Strategy<Value = Operation> {
        let range = || "[a-c]?".prop_map(|prefix| KeyRange::prefix(Bytes::from(prefix)));
        let leaf = prop_oneof![
            3 => (range(), 0..3_u64, prop_oneof![Just(0), Just(3)]).prop_map(
                |(range, limit, revision)| {
                    Operation::Range(RangeQuery { limit, revision, ..RangeQuery::new(range) })
                }
            ),
            1 => range().prop_map(|range| Operation::Delete(Delete { range, want_previous: true })),
            1 => "[a-c][1-4]".prop_map(|key| {
                let (key, value) = (Bytes::from(key), Some(Bytes::from("new")));
                Operation::Put(Put { key, value, lease: Some(0), want_previous: true })
            }),
        ];
        leaf.prop_recursive(2, 8, 3, |inner| txn(inner).prop_map(Operation::Txn))
    }

    fn txn(operation: impl Strategy<Value = Operation>) -> impl Strategy<Value = Txn> {
        let operation = std::sync::Arc::new(operation);
        let branches = (vec(operation.clone(), 0..4), vec(operation, 0..4));
        (0..2_i64, branches).prop_map(|(version, (success, failure))| {
            let (range, operand) = (KeyRange::key(Bytes::from("a1")), Operand::Version(version));
            let compares = vec![Compare { range, relation: Relation::Equal, operand }];
            Txn { compares, success, failure }
        })
    }

    fn applied(txn: Txn) -> (TestStore, Option<(TxnOutcome, u64)>) {
        let store = TestStore::new();
        for key in ["a1", "a2", "b1", "b2"] {
            store.put(key, "old");
        }
        let applied = store.apply(Command::Txn(txn));
        let Ok(Outcome::Txn(outcome)) = applied.result else { return (store, None) };
        (store, Some((outcome, applied.revision)))
    }

    fn complete(
        outcome: &mut TxnOutcome,
        store: &TestStore,
        queries: &mut impl Iterator<Item = Option<RangeQuery>>,
    ) {
        for operation in &mut outcome.operations {
            if let OperationOutcome::Txn(nested) = operation {
                complete(nested, store, queries);
            } else if let Some(query) = queries.next().expect("each operation has an entry") {
                let read = store.read(|store| store.range(&query)).expect("can be read");
                match operation {
                    OperationOutcome::Range(result) => *result = read,
                    OperationOutcome::Deleted(deleted) => deleted.previous = read.pairs,
                    other => panic!("{other:?} has no query"),
                }
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn pairs_from_the_history_complete_the_outcome(mut txn in txn(operation())) {
            let (_store, whole) = applied(txn.clone());
            let plan = TxnReadPlan::take_from(&mut txn, false, false);
            let (store, mut completed) = applied(txn);
            if let Some((outcome, revision)) = &mut completed {
                let queries = plan.queries(outcome, *revision);
                complete(outcome, &store, &mut queries.into_iter());
            }
            prop_assert_eq!(completed, whole);
        }
    }
}
