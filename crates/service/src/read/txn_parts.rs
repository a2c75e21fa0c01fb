//! Transactions whose response exceeds what the store puts into one outcome.
//!
//! The store refuses such a transaction without effect. It is then run again without the pairs of
//! its ranges and deletes, and those are read from the history: at the revision before the
//! transaction if no write precedes them, and at its own if none follows. An operation between two
//! writes sees a state that no revision has, so its pairs stay in the outcome.

use mainstay_kv::{
    Operation, OperationOutcome, Origin, QueryError, RangeEnd, RangeQuery, Refusal, Store, Txn,
    TxnOutcome,
};

use crate::{
    auth::rules::Access,
    context::RequestContext,
    error::DoorError,
    read::{
        RESTARTS_MAX,
        range_parts::{PairSize, PartsReader, RangeParts},
    },
    response::{Consistency, TxnResult},
    service::Door,
};

/// A branch with at most this many operations on single keys is not expected to be refused.
const FEW_OPERATIONS: usize = 4;

/// The result of a transaction, and the pairs that its outcome lacks.
pub struct TxnParts {
    /// The result.
    pub answer: TxnResult,
    /// Empty if the outcome is complete. Otherwise one entry for each range, put and delete in the
    /// outcome, in order: the result of the range or the previous pairs of the delete, if missing.
    pub parts: Vec<Option<RangeParts>>,
}

/// Why a transaction has no response.
#[derive(Debug, thiserror::Error)]
pub enum TxnPartsError {
    /// As for [`Door::txn`].
    #[error(transparent)]
    Failed(#[from] DoorError),
    /// The transaction was applied, but its pairs could not be read afterwards.
    #[error(
        "the write took effect at revision {revision}, so do not repeat it, but the keys of its \
         response could not be read: {cause}"
    )]
    Unread {
        /// The store's revision after the transaction.
        revision: u64,
        /// Why the read failed.
        cause: DoorError,
    },
}

impl Door {
    /// Whether the response to `txn` may need [`Door::txn_in_parts`].
    #[must_use]
    pub fn may_need_parts(txn: &Txn) -> bool {
        let is_open_ended = |operation: &Operation| match operation {
            Operation::Range(query) => !query.count_only && query.range.end != RangeEnd::Single,
            Operation::Delete(delete) => {
                delete.want_previous && delete.range.end != RangeEnd::Single
            }
            Operation::Put(_) => false,
            Operation::Txn(_) => true,
        };
        let has_pairs = |operation: &&Operation| !matches!(operation, Operation::Put(_));
        [&txn.success, &txn.failure].into_iter().any(|branch| {
            branch.iter().any(is_open_ended)
                || branch.iter().filter(has_pairs).count() > FEW_OPERATIONS
        })
    }

    /// As [`Door::txn`], for a response of any size.
    ///
    /// # Errors
    /// [`TxnPartsError`].
    pub async fn txn_in_parts(
        &self,
        context: &RequestContext,
        consistency: Consistency,
        txn: Txn,
        size: PairSize,
    ) -> Result<TxnParts, TxnPartsError> {
        match self.txn(context, consistency, txn.clone()).await {
            // A numbered write would get the same refusal again.
            Err(DoorError::Refused(Refusal::AnswerTooLarge { .. }))
                if context.origin == Origin::Unnumbered =>
            {
                self.txn_without_pairs(context, consistency, txn, size).await
            }
            answer => Ok(TxnParts { answer: answer?, parts: Vec::new() }),
        }
    }

    /// Runs a transaction that was permitted, and then refused for the size of its response.
    async fn txn_without_pairs(
        &self,
        context: &RequestContext,
        consistency: Consistency,
        mut txn: Txn,
        size: PairSize,
    ) -> Result<TxnParts, TxnPartsError> {
        let plan = ReadPlan::take_from(&mut txn, false, false);
        if txn.is_read_only() {
            return Ok(self.read_only_in_parts(context, consistency, &txn, &plan, size).await?);
        }
        let answer = self.txn(context, consistency, txn).await?;
        let revision = answer.revision;
        // Not admitted again: a refusal would come after the write. A follower may lack the write.
        let read = async {
            if self.store(Store::revision) < revision {
                self.consensus().read_index_for(None, context.deadline).await?;
            }
            self.read_planned(context, &plan, &answer.outcome, revision, size).await
        };
        let parts = read.await.map_err(|cause| TxnPartsError::Unread { revision, cause })?;
        Ok(TxnParts { answer, parts })
    }

    async fn read_only_in_parts(
        &self,
        context: &RequestContext,
        consistency: Consistency,
        txn: &Txn,
        plan: &ReadPlan,
        size: PairSize,
    ) -> Result<TxnParts, DoorError> {
        let operation = ("txn", Access::Txn(txn));
        let (_pass, freshness) = self.enter_read(context, operation, consistency).await?;
        let read = async {
            let mut restarts = 0;
            loop {
                let (outcome, revision) = self.store(|store| (store.read(txn), store.revision()));
                let outcome = outcome?;
                match self.read_planned(context, plan, &outcome, revision, size).await {
                    Err(DoorError::Query(QueryError::Compacted { .. }))
                        if restarts < RESTARTS_MAX =>
                    {
                        restarts += 1;
                    }
                    parts => {
                        let answer = TxnResult { outcome, revision, repeated: false, freshness };
                        return Ok(TxnParts { answer, parts: parts? });
                    }
                }
            }
        };
        self.at_this_site(context, freshness, read).await?
    }

    async fn read_planned(
        &self,
        context: &RequestContext,
        plan: &ReadPlan,
        outcome: &TxnOutcome,
        revision: u64,
        size: PairSize,
    ) -> Result<Vec<Option<RangeParts>>, DoorError> {
        let mut queries = Vec::new();
        plan.collect(outcome, revision - u64::from(has_written(outcome)), revision, &mut queries);
        let mut reader = PartsReader::new(&self.pipeline().in_flight, context.deadline, size);
        let mut parts = Vec::with_capacity(queries.len());
        for query in queries {
            parts.push(match query {
                Some(query) => Some(reader.read(self.consensus(), &query).await?.0),
                None => None,
            });
            tokio::task::yield_now().await;
        }
        Ok(parts)
    }
}

/// Where the pairs of each operation of a transaction come from.
struct ReadPlan {
    success: Vec<PairSource>,
    failure: Vec<PairSource>,
}

enum PairSource {
    Outcome,
    /// This query, at the revision before the transaction unless it names one.
    Before(RangeQuery),
    /// This query, at the revision of the transaction.
    After(RangeQuery),
    Nested(ReadPlan),
}

impl ReadPlan {
    /// Changes `txn` so that it returns no pairs that can be read from the history. The flags say
    /// whether an enclosing transaction may write before and after it.
    fn take_from(txn: &mut Txn, follows_write: bool, precedes_write: bool) -> Self {
        let sources = |branch: &mut [Operation]| {
            let (first, last) =
                (branch.iter().position(may_write), branch.iter().rposition(may_write));
            let source = |(at, operation)| {
                let follows_write = follows_write || first.is_some_and(|first| first < at);
                let precedes_write = precedes_write || last.is_some_and(|last| last > at);
                PairSource::take_from(operation, follows_write, precedes_write)
            };
            branch.iter_mut().enumerate().map(source).collect()
        };
        Self { success: sources(&mut txn.success), failure: sources(&mut txn.failure) }
    }

    /// Appends an entry for each operation in `outcome`: the query for its pairs, if they are missing.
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
                (PairSource::Nested(plan), OperationOutcome::Txn(nested)) => {
                    plan.collect(nested, before, after, queries);
                }
                (PairSource::Before(query), _) => queries.push(at(query, before)),
                (PairSource::After(query), _) => queries.push(at(query, after)),
                (PairSource::Outcome | PairSource::Nested(_), _) => queries.push(None),
            }
        }
    }
}

impl PairSource {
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
                Self::Nested(ReadPlan::take_from(nested, follows_write, precedes_write))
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

fn has_written(outcome: &TxnOutcome) -> bool {
    outcome.operations.iter().any(|operation| match operation {
        OperationOutcome::Range(_) => false,
        OperationOutcome::Put(_) => true,
        OperationOutcome::Deleted(outcome) => outcome.deleted > 0,
        OperationOutcome::Txn(nested) => has_written(nested),
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mainstay_kv::{Command, Compare, Delete, KeyRange, Operand, Outcome, Put, Relation};
    use proptest::{collection::vec, prelude::*, test_runner::RngSeed};

    use super::*;
    use crate::{read::StoreReader as _, test_store::TestStore};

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
                    OperationOutcome::Range(answer) => *answer = read,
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
            let plan = ReadPlan::take_from(&mut txn, false, false);
            let (store, mut completed) = applied(txn);
            if let Some((outcome, revision)) = &mut completed {
                let (before, mut queries) = (*revision - u64::from(has_written(outcome)), vec![]);
                plan.collect(outcome, before, *revision, &mut queries);
                complete(outcome, &store, &mut queries.into_iter());
            }
            prop_assert_eq!(completed, whole);
        }
    }
}
