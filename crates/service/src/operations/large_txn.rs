//! Transactions whose response exceeds what the store puts into one outcome.
//!
//! The store refuses such a transaction without effect. It is then run again without the pairs of
//! its ranges and deletes, and those are read from the history: at the revision before the
//! transaction if no write precedes them, and at its own if none follows. An operation between two
//! writes sees a state that no revision has, so its pairs stay in the outcome.

use mainstay_kv::{LoadedValues, Operation, QueryError, RangeEnd, Refusal, Store, Txn, TxnOutcome};

use crate::{
    auth::rules::Access,
    context::RequestContext,
    error::ServiceError,
    operations::Service,
    response::{Consistency, ReadResult, TxnResult},
    store_reader::{
        RESTARTS_MAX,
        range_parts::{ChunkedRange, ChunkedRangeReader, PairSize},
        txn_plan::TxnReadPlan,
        values::read_with_values,
    },
};

/// A branch with at most this many operations on single keys is not expected to be refused.
const FEW_OPERATIONS: usize = 4;

/// The result of a transaction, and the pairs that its outcome lacks.
pub struct ChunkedTxnResult {
    /// The result.
    pub result: TxnResult,
    /// Empty if the outcome is complete. Otherwise one entry for each range, put and delete in the
    /// outcome, in order: the result of the range or the previous pairs of the delete, if missing.
    pub parts: Vec<Option<ChunkedRange>>,
}

impl Service {
    /// Whether the response to `txn` may need [`Service::txn_in_parts`].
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

    /// As [`Service::txn`], for a response of any size.
    ///
    /// # Errors
    /// As [`Service::txn`], or [`ServiceError::ResponseLost`].
    pub async fn txn_in_parts(
        &self,
        context: &RequestContext,
        consistency: Consistency,
        txn: Txn,
        size: PairSize,
    ) -> Result<ChunkedTxnResult, ServiceError> {
        match self.txn(context, consistency, txn.clone()).await {
            // A numbered write would get the same refusal again.
            Err(ServiceError::Refused(Refusal::AnswerTooLarge { .. }))
                if !context.has_own_origin() =>
            {
                self.txn_without_pairs(context, consistency, txn, size).await
            }
            result => Ok(ChunkedTxnResult { result: result?, parts: Vec::new() }),
        }
    }

    /// Runs a transaction that was permitted, and then refused for the size of its response.
    async fn txn_without_pairs(
        &self,
        context: &RequestContext,
        consistency: Consistency,
        mut txn: Txn,
        size: PairSize,
    ) -> Result<ChunkedTxnResult, ServiceError> {
        let plan = TxnReadPlan::take_from(&mut txn, false, false);
        if txn.is_read_only() {
            return self.read_only_in_parts(context, consistency, &txn, &plan, size).await;
        }
        let result = self.txn(context, consistency, txn).await?;
        let revision = result.revision;
        // Not admitted again: a refusal would come after the write. A follower may lack the write.
        let read = async {
            if self.replica().read(Store::revision) < revision {
                self.log().read_index_for(None, context.deadline).await?;
            }
            self.read_planned(context, &plan, &result.outcome, revision, size).await
        };
        let parts = read
            .await
            .map_err(|cause| ServiceError::ResponseLost { revision, cause: Box::new(cause) })?;
        Ok(ChunkedTxnResult { result, parts })
    }

    async fn read_only_in_parts(
        &self,
        context: &RequestContext,
        consistency: Consistency,
        txn: &Txn,
        plan: &TxnReadPlan,
        size: PairSize,
    ) -> Result<ChunkedTxnResult, ServiceError> {
        let read = |replica| async move {
            let mut restarts = 0;
            loop {
                let attempt = |store: &Store, loaded: &LoadedValues| {
                    Ok((store.read_with(txn, loaded)?, store.revision()))
                };
                let in_flight = &self.0.pipeline.in_flight;
                let (outcome, revision) =
                    read_with_values(replica, in_flight, context.deadline, attempt).await?;
                let outcome = outcome?;
                match self.read_planned(context, plan, &outcome, revision, size).await {
                    Err(ServiceError::Query(QueryError::Compacted { .. }))
                        if restarts < RESTARTS_MAX =>
                    {
                        restarts += 1;
                    }
                    parts => return Ok(((outcome, parts?), revision)),
                }
            }
        };
        let ReadResult { value: (outcome, parts), revision, freshness } =
            self.0.pipeline.read(context, ("txn", Access::Txn(txn)), consistency, read).await?;
        Ok(ChunkedTxnResult {
            result: TxnResult { outcome, revision, repeated: false, freshness },
            parts,
        })
    }

    async fn read_planned(
        &self,
        context: &RequestContext,
        plan: &TxnReadPlan,
        outcome: &TxnOutcome,
        revision: u64,
        size: PairSize,
    ) -> Result<Vec<Option<ChunkedRange>>, ServiceError> {
        let queries = plan.queries(outcome, revision);
        let mut reader =
            ChunkedRangeReader::new(&self.0.pipeline.in_flight, context.deadline, size);
        let mut parts = Vec::with_capacity(queries.len());
        for query in queries {
            parts.push(match query {
                Some(query) => Some(reader.read(self.replica(), &query).await?.0),
                None => None,
            });
            tokio::task::yield_now().await;
        }
        Ok(parts)
    }
}
