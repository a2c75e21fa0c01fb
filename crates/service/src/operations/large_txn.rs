//! Transactions whose response exceeds what the store puts into one outcome.
//!
//! The store refuses such a transaction without effect. It is then run again without the pairs of
//! its ranges and deletes, and those are read from the history: at the revision before the
//! transaction if no write precedes them, and at its own if none follows. An operation between two
//! writes sees a state that no revision has, so its pairs stay in the outcome.

use std::sync::Arc;

use mainstay_kv::{QueryError, Refusal, Store, Txn, TxnOutcome};

use crate::{
    accounts::Account,
    auth::rules::Access,
    context::RequestContext,
    error::ServiceError,
    operations::Service,
    response::{Consistency, ReadResult, TxnResult},
    store_reader::{
        RESTARTS_MAX,
        range_parts::{ChunkedRange, ChunkedRangeReader, PairSize},
        txn::TxnRead,
        txn_plan::TxnReadPlan,
    },
};

/// The result of a transaction, and the pairs that its outcome lacks.
pub struct ChunkedTxnResult {
    /// The result.
    pub result: TxnResult,
    /// Empty if the outcome is complete. Otherwise one entry for each range, put and delete in the
    /// outcome, in order: the result of the range or the previous pairs of the delete, if missing.
    pub parts: Vec<Option<ChunkedRange>>,
}

impl Service {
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
            Err(ServiceError::Refused(
                Refusal::AnswerTooLarge { .. } | Refusal::TooManyVisits { .. },
            )) if !context.has_own_origin() => {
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
        let read = async |reader, account: Arc<Account>| {
            let mut restarts = 0;
            loop {
                let (in_flight, deadline) = (&*self.0.pipeline.in_flight, context.deadline);
                let (outcome, revision) =
                    TxnRead { reader, in_flight, account: &account, deadline }.run(txn).await?;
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
        let account = self.0.pipeline.accounts.of_connection(context);
        let mut reader =
            ChunkedRangeReader::new(&self.0.pipeline.in_flight, &account, context.deadline, size);
        let mut parts = Vec::with_capacity(queries.len());
        for query in queries {
            parts.push(match query {
                Some(query) => Some(reader.read(self.replica(), &query).await?.0),
                None => None,
            });
            self.0.pipeline.in_flight.take_turn(&account, 0).await;
        }
        Ok(parts)
    }
}
