//! The queue behind locks and elections, which follows the recipe of etcd's client libraries.
//!
//! Each client writes a key under a common prefix, attached to its lease. The client whose key was
//! created first holds the lock; every other one waits until the key before its own is deleted.
//! Clients that implement the recipe themselves use the same queue.

use std::sync::Arc;

use bytes::Bytes;
use mainstay_etcd_protocol::etcdserverpb::ResponseHeader;
use mainstay_kv::{
    Compare, Delete, EventKind, KeyRange, KeyValue, Operand, Operation, OperationOutcome, Put,
    RangeOutcome, RangeQuery, Relation, SortOrder, SortTarget, Txn,
};
use mainstay_service::{
    Consistency, ReadResult, RequestContext, TxnResult, Watch, WatchMessage, WatchRequest,
};
use tokio::sync::oneshot;
use tonic::Status;

use crate::{alarms::StoreSizeEffect, error, grpc::context::with_new_deadline, state::ApiState};

/// The time to live of the lease for a client without one, as in etcd's sessions.
const LEASE_TTL_MS: u64 = 60_000;

/// A client of a lock or an election.
///
/// All operations run with the context of its call. Since it may wait for a long time, each has a
/// deadline of its own.
#[derive(Clone)]
pub(crate) struct WaitQueueClient {
    pub(crate) api: Arc<ApiState>,
    context: RequestContext,
}

/// A client's key in a queue.
pub(crate) struct WaitQueueEntry {
    prefix: Bytes,
    /// The key of the client.
    pub(crate) key: Bytes,
    /// The revision that created the key.
    pub(crate) revision: u64,
    /// The lease that the key is attached to.
    pub(crate) lease: u64,
    /// The header of the response to the first write.
    pub(crate) header: ResponseHeader,
    /// The value of the key, if it already existed.
    pub(crate) value_before: Option<Bytes>,
    /// Cancellation guard: unless signalled, dropping it deletes the waiter's key.
    cancel_guard: oneshot::Sender<()>,
}

impl WaitQueueClient {
    pub(crate) fn new(api: &Arc<ApiState>, context: &RequestContext) -> Self {
        Self { api: Arc::clone(api), context: context.clone() }
    }

    /// Joins the queue `name`, or returns the entry that the lease already has.
    pub(crate) async fn enqueue(
        &self,
        name: &[u8],
        lease: i64,
        value: Bytes,
    ) -> Result<WaitQueueEntry, Status> {
        let Self { api, context } = self;
        api.may_write(context, StoreSizeEffect::Grows).await?;
        let lease = match lease.cast_unsigned() {
            0 => {
                let granted =
                    api.service.lease_grant(&with_new_deadline(context), 0, LEASE_TTL_MS).await;
                granted.map_err(error::from_service)?.outcome.0
            }
            lease => lease,
        };
        let prefix = Bytes::from([name, b"/"].concat());
        let key = Bytes::from([&prefix[..], format!("{lease:x}").as_bytes()].concat());
        let put = Put {
            key: key.clone(),
            value: Some(Bytes::copy_from_slice(&value)),
            lease: Some(lease),
            want_previous: false,
        };
        let result = self
            .txn(Txn {
                compares: vec![created_at(&key, 0)],
                success: vec![Operation::Put(put)],
                failure: vec![Operation::Range(RangeQuery::new(KeyRange::key(key.clone())))],
            })
            .await?;
        let header = api.header_at(result.revision);
        let before = match result.outcome.operations.into_iter().next() {
            Some(OperationOutcome::Range(result)) => result.pairs.into_iter().next(),
            _ => None,
        };
        let revision = before.as_ref().map_or(result.revision, |pair| pair.create_revision);
        let value_before = before.map(|pair| pair.value);
        let cancel_guard = self.cancellation_guard(key.clone(), revision);
        Ok(WaitQueueEntry { prefix, key, revision, lease, header, value_before, cancel_guard })
    }

    /// Starts the task that deletes the key if the returned guard is dropped without a signal.
    fn cancellation_guard(&self, key: Bytes, revision: u64) -> oneshot::Sender<()> {
        let (cancel_guard, signalled) = oneshot::channel();
        let client = self.clone();
        mainstay_world::spawn(async move {
            if signalled.await.is_err() {
                // If this fails, the key ends with its lease.
                let _given_up = client.dequeue(key, revision).await;
            }
        });
        cancel_guard
    }

    /// Waits until `entry` is the first in its queue; returns the header of the last response. The
    /// entry is then kept until its key is deleted.
    ///
    /// # Errors
    /// The key was deleted while the client waited, or the store could not be read.
    pub(crate) async fn wait_until_first(
        &self,
        entry: WaitQueueEntry,
    ) -> Result<ResponseHeader, Status> {
        let before = RangeQuery {
            limit: 1,
            order: SortOrder::Descend,
            target: SortTarget::CreateRevision,
            // Not 0, which would mean no bound: the first write of a store has revision 2.
            max_create_revision: entry.revision - 1,
            ..RangeQuery::new(KeyRange::prefix(entry.prefix))
        };
        let mut header = entry.header;
        let mut waited = false;
        loop {
            let read = self.range(&before).await?;
            let Some(last) = read.value.pairs.into_iter().next() else { break };
            waited = true;
            self.deleted(last.key, read.revision + 1).await?;
        }
        if waited {
            let read = self.range(&RangeQuery::new(KeyRange::key(entry.key))).await?;
            if read.value.pairs.iter().all(|pair| pair.create_revision != entry.revision) {
                return Err(Status::unknown("mutex: session is expired"));
            }
            header = self.api.header_at(read.revision);
        }
        let _kept = entry.cancel_guard.send(());
        Ok(header)
    }

    /// Deletes a key if it still is the one created at `revision`; returns the header of the
    /// response.
    pub(crate) async fn dequeue(
        &self,
        key: Bytes,
        revision: u64,
    ) -> Result<ResponseHeader, Status> {
        let compares = vec![created_at(&key, revision)];
        let delete = Delete { range: KeyRange::key(key), want_previous: false };
        let success = vec![Operation::Delete(delete)];
        let result = self.txn(Txn { compares, success, failure: Vec::new() }).await?;
        Ok(self.api.header_at(result.revision))
    }

    /// Writes a key if it still is the one created at `revision`. Returns the header of the
    /// response, or `None` if it is not.
    pub(crate) async fn write(
        &self,
        key: Bytes,
        revision: u64,
        lease: u64,
        value: Bytes,
    ) -> Result<Option<ResponseHeader>, Status> {
        self.api.may_write(&self.context, StoreSizeEffect::Grows).await?;
        let compares = vec![created_at(&key, revision)];
        let value = Some(Bytes::copy_from_slice(&value));
        let put = Put { key, value, lease: Some(lease), want_previous: false };
        let success = vec![Operation::Put(put)];
        let result = self.txn(Txn { compares, success, failure: Vec::new() }).await?;
        Ok(result.outcome.succeeded.then(|| self.api.header_at(result.revision)))
    }

    /// Reads the first key of the queue `name`, and the store's revision.
    pub(crate) async fn first(&self, name: &[u8]) -> Result<(Option<KeyValue>, u64), Status> {
        let query = RangeQuery {
            limit: 1,
            order: SortOrder::Ascend,
            target: SortTarget::CreateRevision,
            ..RangeQuery::new(KeyRange::prefix(Bytes::from([name, b"/"].concat())))
        };
        let read = self.range(&query).await?;
        Ok((read.value.pairs.into_iter().next(), read.revision))
    }

    /// Watches a range from a revision on.
    pub(crate) fn watch(&self, range: KeyRange, from_revision: u64) -> Result<Watch, Status> {
        let request = WatchRequest {
            range,
            from_revision,
            previous: false,
            no_put: false,
            no_delete: false,
            progress_interval: None,
            catch_up_when_slow: true,
        };
        self.api.service.watch(&self.context, request).map_err(error::from_service)
    }

    /// Waits until a key is deleted at `from_revision` or later.
    async fn deleted(&self, key: Bytes, from_revision: u64) -> Result<(), Status> {
        let mut watch = self.watch(KeyRange::key(key), from_revision)?;
        loop {
            match watch.next().await {
                Some(WatchMessage::Changes(changes)) => {
                    if changes.events().any(|event| event.kind == EventKind::Delete) {
                        return Ok(());
                    }
                }
                Some(WatchMessage::Progress { .. }) => {}
                // The caller reads the queue again.
                Some(WatchMessage::Compacted { .. }) => return Ok(()),
                ended => return Err(watch_end_status(ended.as_ref())),
            }
        }
    }

    async fn txn(&self, txn: Txn) -> Result<TxnResult, Status> {
        let context = with_new_deadline(&self.context);
        let result = self.api.service.txn(&context, Consistency::Linearizable, txn).await;
        result.map_err(error::from_service)
    }

    async fn range(&self, query: &RangeQuery) -> Result<ReadResult<RangeOutcome>, Status> {
        let context = with_new_deadline(&self.context);
        let read = self.api.service.range(&context, Consistency::Linearizable, query).await;
        read.map_err(error::from_service)
    }
}

/// The error of an operation whose watch has ended.
pub(crate) fn watch_end_status(message: Option<&WatchMessage>) -> Status {
    match message {
        Some(WatchMessage::Compacted { .. }) => error::compacted(),
        _ => error::server_stopped(),
    }
}

fn created_at(key: &Bytes, revision: u64) -> Compare {
    Compare {
        range: KeyRange::key(key.clone()),
        relation: Relation::Equal,
        operand: Operand::CreateRevision(revision.cast_signed()),
    }
}
