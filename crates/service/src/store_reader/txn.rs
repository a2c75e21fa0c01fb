//! Transactions that only read. One that visits few keys runs under one lock. Any other is
//! evaluated compare by compare and range by range, in slices of one revision, with the same
//! result.

use mainstay_kv::{
    Compare, ComparedPart, KeyValue, OUTCOME_BYTES_MAX, Operation, OperationOutcome, QueryError,
    RangeQuery, Refusal, Store, Txn, TxnOutcome,
};
use mainstay_world::Instant;

use crate::{
    accounts::Account,
    admission::limits::InFlightCounters,
    error::ServiceError,
    store_reader::{
        FEW_VISITS, PageBounds, RESTARTS_MAX, RangeRead, SLICE_KEYS, StoreReader,
        values::read_with_values,
    },
};

/// The keys and the bytes of values in one slice of a compare.
const COMPARED_SLICE: (usize, usize) = (4_096, 1024 * 1024);

/// What a pair counts for in an outcome besides its key and value.
const PAIR_BYTES: u64 = 64;

/// A transaction that only reads, with its limits.
pub(crate) struct TxnRead<'a, R> {
    pub(crate) reader: &'a R,
    pub(crate) in_flight: &'a InFlightCounters,
    pub(crate) account: &'a Account,
    pub(crate) deadline: Instant,
}

/// The state of a transaction that is evaluated in slices.
struct Progress {
    revision: u64,
    /// The bytes that the outcome may still have.
    bytes_left: u64,
}

impl<R: StoreReader> TxnRead<'_, R> {
    /// Runs `txn`; also returns the store's revision at that time.
    pub(crate) async fn run(&self, txn: &Txn) -> Result<(TxnOutcome, u64), ServiceError> {
        let at_once =
            read_with_values(self.reader, self.in_flight, self.deadline, |store, loaded| {
                if txn.reads_a_range() && store.visits_of(txn, FEW_VISITS.into()).is_none() {
                    return Ok(txn.check(store.settings()).map(|()| None));
                }
                Ok(store.read_with(txn, loaded)?.map(|outcome| Some((outcome, store.revision()))))
            });
        match at_once.await?? {
            Some(found) => Ok(found),
            // Boxed: it keeps the futures of small transactions small.
            None => Box::pin(self.in_slices(txn)).await,
        }
    }

    async fn in_slices(&self, txn: &Txn) -> Result<(TxnOutcome, u64), ServiceError> {
        let mut restarts = 0;
        loop {
            let revision = self.reader.read(Store::revision);
            match self
                .evaluate(txn, &mut Progress { revision, bytes_left: OUTCOME_BYTES_MAX })
                .await
            {
                Err(ServiceError::Query(QueryError::Compacted { wanted, .. }))
                    if wanted == revision && restarts < RESTARTS_MAX =>
                {
                    restarts += 1
                }
                outcome => return Ok((outcome?, revision)),
            }
        }
    }

    async fn evaluate(
        &self,
        txn: &Txn,
        progress: &mut Progress,
    ) -> Result<TxnOutcome, ServiceError> {
        let mut succeeded = true;
        for compare in &txn.compares {
            succeeded = succeeded && self.holds(compare.clone(), progress.revision).await?;
        }
        let mut operations = Vec::new();
        for operation in if succeeded { &txn.success } else { &txn.failure } {
            operations.push(match operation {
                Operation::Range(query) => self.range(query, progress).await?,
                Operation::Txn(nested) => {
                    OperationOutcome::Txn(Box::pin(self.evaluate(nested, progress)).await?)
                }
                Operation::Put(_) | Operation::Delete(_) => return Err(Refusal::Unsupported.into()),
            });
        }
        Ok(TxnOutcome { succeeded, operations })
    }

    async fn holds(&self, mut compare: Compare, revision: u64) -> Result<bool, ServiceError> {
        let mut is_first = true;
        loop {
            self.take_turn(if is_first { FEW_VISITS.into() } else { SLICE_KEYS }).await?;
            let part =
                read_with_values(self.reader, self.in_flight, self.deadline, |store, loaded| {
                    store.compare_with(&compare, revision, COMPARED_SLICE, loaded)
                });
            match part.await?? {
                ComparedPart::Empty(holds) => return Ok(holds || !is_first),
                ComparedPart::Holds => return Ok(true),
                ComparedPart::Fails => return Ok(false),
                ComparedPart::HoldsUpTo(key) => compare.range.start_after(&key),
            }
            is_first = false;
        }
    }

    async fn range(
        &self,
        query: &RangeQuery,
        progress: &mut Progress,
    ) -> Result<OperationOutcome, ServiceError> {
        if query.revision > progress.revision {
            return Err(
                QueryError::Future { wanted: query.revision, revision: progress.revision }.into()
            );
        }
        self.take_turn(0).await?;
        let revision = if query.revision == 0 { progress.revision } else { query.revision };
        let query = &RangeQuery { revision, ..query.clone() };
        // A page counts more bytes for a pair, so one that is cut here is too large for an outcome.
        let page = Some(PageBounds {
            bytes_max: usize::try_from(2 * OUTCOME_BYTES_MAX).expect("is small"),
            counted: true,
        });
        let Self { reader, in_flight, account, deadline } = *self;
        let (found, _revision) =
            RangeRead { query, in_flight, account, deadline, page }.run(reader).await?;
        let bytes = |pair: &KeyValue| (pair.key.len() + pair.value.len()) as u64 + PAIR_BYTES;
        let left = progress.bytes_left.checked_sub(found.pairs.iter().map(bytes).sum());
        progress.bytes_left = left.ok_or(Refusal::AnswerTooLarge { limit: OUTCOME_BYTES_MAX })?;
        Ok(OperationOutcome::Range(found))
    }

    async fn take_turn(&self, keys: u64) -> Result<(), ServiceError> {
        self.in_flight.take_turn_before(self.deadline, self.account, keys).await
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::disallowed_methods, reason = "this store has no cold values")]

    use std::time::Duration;

    use mainstay_kv::{KeyRange, Operand, Relation};

    use super::*;
    use crate::{admission::limits::InFlightLimits, tests::store::TestStore};

    fn reading(prefix: &'static str, relation: Relation, operand: Operand) -> Txn {
        let range = KeyRange::prefix(prefix.into());
        let all = || RangeQuery::new(KeyRange::prefix("k".into()));
        Txn {
            compares: vec![Compare { range, relation, operand }],
            success: vec![Operation::Range(RangeQuery { limit: 3, ..all() })],
            failure: vec![Operation::Range(RangeQuery { count_only: true, ..all() })],
        }
    }

    async fn in_slices(store: &TestStore, txn: &Txn) -> TxnOutcome {
        let (in_flight, account) =
            (&InFlightCounters::new(InFlightLimits::default()), &Account::unlisted());
        let deadline = Instant::now() + Duration::from_secs(600);
        let read = TxnRead { reader: store, in_flight, account, deadline };
        read.in_slices(txn).await.expect("is read").0
    }

    #[tokio::test]
    async fn a_transaction_in_slices_has_the_result_of_one_read_at_its_revision() {
        let store = TestStore::new();
        let last =
            (0..2 * COMPARED_SLICE.0).map(|number| store.put(&format!("k{number:05}"), "v")).max();
        let last = last.expect("there are keys").cast_signed();
        for (prefix, relation, operand) in [
            ("k", Relation::Less, Operand::ModRevision(last + 1)),
            ("k", Relation::Less, Operand::ModRevision(last)),
            ("k", Relation::Equal, Operand::Value("v".into())),
            ("k", Relation::Equal, Operand::Version(0)),
            ("none", Relation::Equal, Operand::Version(0)),
            ("none", Relation::NotEqual, Operand::Value("v".into())),
        ] {
            let mut txn = reading(prefix, relation, operand);
            txn.success.push(Operation::Txn(txn.clone()));
            assert_eq!(
                Ok(in_slices(&store, &txn).await),
                store.read(|store| store.read(&txn)),
                "{txn:?}"
            );
        }
        let unchanged = reading("k", Relation::Less, Operand::ModRevision(last + 1));
        let (outcome, _revision) =
            tokio::join!(biased; in_slices(&store, &unchanged), async { store.put("k99999", "") });
        assert!(outcome.succeeded, "it does not see a write that follows its first slice");
    }
}
