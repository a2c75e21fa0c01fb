//! The operations on keys: put, delete, transaction, compaction and range reads.

use bytes::Bytes;
use mainstay_kv::{
    Delete, DeleteOutcome, KeyRange, KeyValue, OperationOutcome, Put, PutOutcome, RangeEnd,
    RangeOutcome, RangeQuery, Refusal, Settings, Txn, TxnOutcome,
};

use crate::{
    accounts::Resource,
    auth::rules::Access,
    context::RequestContext,
    error::ServiceError,
    operations::Service,
    pipeline::command,
    response::{Consistency, Freshness, ReadResult, TxnResult, WriteResult},
    store_reader::{
        PageBounds, RangeRead, SLICE_KEYS,
        range_parts::{ChunkedRange, ChunkedRangeReader, PairSize},
        txn::TxnRead,
        values::read_with_values,
    },
};

impl Service {
    /// Writes one key.
    ///
    /// # Errors
    /// [`ServiceError`]; the write had no effect, except with [`ServiceError::OutcomeUnknown`].
    pub async fn put(
        &self,
        context: &RequestContext,
        put: Put,
    ) -> Result<WriteResult<PutOutcome>, ServiceError> {
        self.0.pipeline.write(context, command::put(put)).await
    }

    /// Deletes a range of keys.
    ///
    /// # Errors
    /// As [`Service::put`].
    pub async fn delete(
        &self,
        context: &RequestContext,
        delete: Delete,
    ) -> Result<WriteResult<DeleteOutcome>, ServiceError> {
        check_range(&delete.range, &self.settings())?;
        self.0.pipeline.write(context, command::delete(delete)).await
    }

    /// Runs a transaction. One that only reads is served as a read with `consistency`.
    ///
    /// # Errors
    /// As [`Service::put`] and [`Service::range`].
    pub async fn txn(
        &self,
        context: &RequestContext,
        consistency: Consistency,
        txn: Txn,
    ) -> Result<TxnResult, ServiceError> {
        // The outcome of a read is kept for a retry only if it is cheap enough to run inside an
        // entry.
        let is_cheap = || {
            !txn.reads_a_range()
                || self.replica().read(|store| store.visits_of(&txn, SLICE_KEYS)).is_some()
        };
        if txn.is_read_only() && !(context.has_own_origin() && is_cheap()) {
            let (pipeline, txn) = (&*self.0.pipeline, &txn);
            let read = pipeline.read(
                context,
                ("txn", Access::Txn(txn)),
                consistency,
                async |reader, account| {
                    let read = TxnRead {
                        reader,
                        in_flight: &pipeline.in_flight,
                        account: &account,
                        deadline: context.deadline,
                    };
                    pipeline.with_room(context, &account, txn_bytes, || read.run(txn)).await
                },
            );
            let ReadResult { value: outcome, revision, freshness } = read.await?;
            return Ok(TxnResult { outcome, revision, repeated: false, freshness });
        }
        let WriteResult { outcome, revision, repeated, .. } =
            self.0.pipeline.write(context, command::txn(txn)).await?;
        Ok(TxnResult { outcome, revision, repeated, freshness: Freshness::Linearizable })
    }

    /// Compacts up to `revision`: removes versions that are not the newest of their key there.
    /// Returns the lowest readable revision.
    ///
    /// # Errors
    /// As [`Service::put`].
    pub async fn compact(
        &self,
        context: &RequestContext,
        revision: u64,
    ) -> Result<WriteResult<u64>, ServiceError> {
        self.0.pipeline.write(context, command::compact(revision)).await
    }

    /// Reads one key at `revision`, 0 for the present one; `None` if it does not exist there.
    ///
    /// # Errors
    /// As [`Service::range`].
    pub async fn get(
        &self,
        context: &RequestContext,
        consistency: Consistency,
        key: Bytes,
        revision: u64,
    ) -> Result<ReadResult<Option<KeyValue>>, ServiceError> {
        let query = RangeQuery { revision, ..RangeQuery::new(KeyRange::key(key)) };
        check_range(&query.range, &self.settings())?;
        let operation = ("get", Access::Read(&query.range));
        let (pipeline, query) = (&*self.0.pipeline, &query);
        let read = pipeline.read(context, operation, consistency, async |replica, account| {
            let attempt = || async {
                let read = read_with_values(
                    replica,
                    &pipeline.in_flight,
                    context.deadline,
                    |store, loaded| Ok((store.range_with(query, loaded)?, store.revision())),
                );
                let (found, revision) = read.await?;
                Ok((found?.pairs.pop(), revision))
            };
            pipeline
                .with_room(
                    context,
                    &account,
                    |pair: &Option<KeyValue>| pairs_bytes(pair.as_slice()),
                    attempt,
                )
                .await
        });
        read.await
    }

    /// Reads a range of keys.
    ///
    /// # Errors
    /// [`ServiceError`]: the range is refused, the revision is compacted or in the future, the
    /// response is too large, or there is no leader before the deadline.
    pub async fn range(
        &self,
        context: &RequestContext,
        consistency: Consistency,
        query: &RangeQuery,
    ) -> Result<ReadResult<RangeOutcome>, ServiceError> {
        self.range_or_page(context, consistency, query, None).await
    }

    /// As [`Service::range`], but returns at most a page of the keys.
    ///
    /// # Errors
    /// As [`Service::range`].
    pub async fn page(
        &self,
        context: &RequestContext,
        consistency: Consistency,
        query: &RangeQuery,
        bounds: PageBounds,
    ) -> Result<ReadResult<RangeOutcome>, ServiceError> {
        self.range_or_page(context, consistency, query, Some(bounds)).await
    }

    /// As [`Service::range`], for a response of any size.
    ///
    /// # Errors
    /// As [`Service::range`].
    pub async fn range_in_parts(
        &self,
        context: &RequestContext,
        consistency: Consistency,
        query: &RangeQuery,
        size: PairSize,
    ) -> Result<ReadResult<ChunkedRange>, ServiceError> {
        check_range(&query.range, &self.settings())?;
        let operation = ("range", Access::Read(&query.range));
        let pipeline = &*self.0.pipeline;
        let read = pipeline.read(context, operation, consistency, async |replica, account| {
            let attempt = || async {
                ChunkedRangeReader::new(&pipeline.in_flight, &account, context.deadline, size)
                    .read(replica, query)
                    .await
            };
            pipeline
                .with_room(
                    context,
                    &account,
                    |parts: &ChunkedRange| usize::try_from(parts.bytes).unwrap_or(usize::MAX),
                    attempt,
                )
                .await
        });
        read.await
    }

    /// Waits until the client has received enough of its responses for a batch, whose many small
    /// results are not checked one by one.
    ///
    /// # Errors
    /// [`ServiceError::Overloaded`] if that takes too long.
    pub async fn wait_for_room(&self, context: &RequestContext) -> Result<(), ServiceError> {
        let pipeline = &*self.0.pipeline;
        let room =
            pipeline.wait_for_room(context, &pipeline.accounts.of_connection(context), 0).await;
        room.map_err(|error| pipeline.record_error("batch", context, error))
    }

    /// The check for the results of the reads in a batch, which are all admitted before any of
    /// their bytes is charged. It gets the bytes of earlier results that do not count as unsent
    /// yet, and refuses a further one beyond the limits of the client's roles.
    pub fn result_check<'a>(
        &'a self,
        context: &'a RequestContext,
    ) -> impl Fn(usize) -> Result<(), ServiceError> + Send + Sync + 'a {
        let pipeline = &*self.0.pipeline;
        let account = pipeline.accounts.of_connection(context);
        move |uncounted| {
            if !account.is_limited() {
                return Ok(());
            }
            let unsent = account.held(Resource::UnsentBytes) + uncounted as u64;
            let checked = pipeline.admission.check_bytes_after(&account, unsent);
            checked.map_err(|error| pipeline.record_error("batch", context, error))
        }
    }

    async fn range_or_page(
        &self,
        context: &RequestContext,
        consistency: Consistency,
        query: &RangeQuery,
        page: Option<PageBounds>,
    ) -> Result<ReadResult<RangeOutcome>, ServiceError> {
        check_range(&query.range, &self.settings())?;
        let operation = ("range", Access::Read(&query.range));
        let (pipeline, deadline) = (&*self.0.pipeline, context.deadline);
        let read = pipeline.read(context, operation, consistency, async |replica, account| {
            let read = RangeRead {
                query,
                in_flight: &pipeline.in_flight,
                account: &account,
                deadline,
                page,
            };
            pipeline
                .with_room(
                    context,
                    &account,
                    |found: &RangeOutcome| pairs_bytes(&found.pairs),
                    || read.run(replica),
                )
                .await
        });
        read.await
    }
}

fn pairs_bytes(pairs: &[KeyValue]) -> usize {
    pairs.iter().map(|pair| size_of::<KeyValue>() + pair.key.len() + pair.value.len()).sum()
}

/// The memory that the pairs in the outcome of a transaction take.
#[must_use]
pub fn txn_bytes(outcome: &TxnOutcome) -> usize {
    let bytes = |operation: &OperationOutcome| match operation {
        OperationOutcome::Range(found) => pairs_bytes(&found.pairs),
        OperationOutcome::Txn(nested) => txn_bytes(nested),
        OperationOutcome::Put(put) => {
            put.previous.as_deref().map_or(0, |it| pairs_bytes(std::slice::from_ref(it)))
        }
        OperationOutcome::Deleted(deleted) => pairs_bytes(&deleted.previous),
    };
    outcome.operations.iter().map(bytes).sum()
}

/// Validates a range. A single key must be valid for a write; the bounds of a wider range are only
/// limited in size, because a range may start at the empty key.
///
/// `kv` validates writes ([`mainstay_kv::Command::check`]), but not ranges, since a range of keys
/// that cannot exist is harmless. It is probably a mistake, though, so the client gets an error.
pub(crate) fn check_range(range: &KeyRange, settings: &Settings) -> Result<(), Refusal> {
    let end = match &range.end {
        RangeEnd::Single if range.start.is_empty() => return Err(Refusal::KeyEmpty),
        RangeEnd::Before(end) => end.len(),
        RangeEnd::Single | RangeEnd::Unbounded => 0,
    };
    let (len, limit) = (range.start.len().max(end) as u64, settings.key_bytes_max);
    if len > limit { Err(Refusal::KeyTooLarge { len, limit }) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn single_keys_are_not_empty_and_no_bound_is_too_large() {
        let settings = Settings { key_bytes_max: 3, ..Settings::default() };
        let check = |range: KeyRange| check_range(&range, &settings);
        let too_large = Err(Refusal::KeyTooLarge { len: 4, limit: 3 });
        let start = Bytes::from_static(b"abc");
        assert_eq!(check(KeyRange::key(Bytes::new())), Err(Refusal::KeyEmpty));
        assert_eq!(check(KeyRange::key(start.clone())), Ok(()));
        assert_eq!(check(KeyRange::key(Bytes::from_static(b"abcd"))), too_large);
        assert_eq!(check(KeyRange::all()), Ok(()));
        let end = RangeEnd::Before(Bytes::from_static(b"abcd"));
        assert_eq!(check(KeyRange { start, end }), too_large);
    }
}
