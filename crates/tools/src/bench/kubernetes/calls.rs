//! The calls that an API server makes of its store.

use bytes::Bytes;
use mainstay_etcd_protocol::{
    channel::Channel,
    etcdserverpb::{
        CompactionRequest, Compare, PutRequest, RangeRequest, RangeResponse, RequestOp,
        ResponseHeader, TxnRequest, TxnResponse,
        compare::{CompareResult, CompareTarget, TargetUnion},
        kv_client::KvClient,
        request_op::Request,
        response_op,
    },
    mvccpb::KeyValue,
};
use mainstay_world::timeout;
use tonic::{Code, Response, Status};

use crate::bench::{etcd::Connection, failure::Failure, plan::LoadPlan};

/// What the generator remembers of a stored object; all zero if it does not exist.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Stored {
    pub(super) mod_revision: i64,
    pub(super) version: u64,
}

impl Stored {
    pub(super) const fn of(pair: &KeyValue) -> Self {
        Self { mod_revision: pair.mod_revision, version: pair.version.unsigned_abs() }
    }
}

/// The outcome of a compare-and-put, with the object as it is stored now.
pub(super) enum Update {
    Written(Stored),
    Conflict(Stored),
}

/// A connection that moves to the next endpoint after a failure. Clones share it until then.
#[derive(Clone)]
pub(super) struct Link {
    index: usize,
    kv: Option<KvClient<Channel>>,
}

impl Link {
    /// Connects to the endpoint with this index; if that fails, the first call tries again.
    pub(super) async fn open(plan: &LoadPlan, index: usize) -> Self {
        let connection = timeout(plan.timeout, Box::pin(Connection::open(plan, index))).await;
        let kv = connection.ok().and_then(Result::ok).as_ref().map(Connection::kv_client);
        Self { index, kv }
    }

    /// Writes `value` if the key is still as `known`, and otherwise reads it.
    pub(super) async fn update(
        &mut self,
        plan: &LoadPlan,
        key: String,
        known: Stored,
        value: Vec<u8>,
    ) -> Result<Update, Failure> {
        let key = Bytes::from(key);
        let compare = Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Mod.into(),
            key: key.clone(),
            range_end: Bytes::new(),
            target_union: Some(TargetUnion::ModRevision(known.mod_revision)),
        };
        let get = Request::RequestRange(RangeRequest { key: key.clone(), ..Default::default() });
        let (success, failure) = (vec![put(key, value)], vec![RequestOp { request: Some(get) }]);
        let request = TxnRequest { compare: vec![compare], success, failure };
        let response = self.txn(plan, request).await?;
        if response.succeeded {
            let mod_revision = revision(response.header.as_ref());
            return Ok(Update::Written(Stored { mod_revision, version: known.version + 1 }));
        }
        match response.responses.first().and_then(|first| first.response.as_ref()) {
            Some(response_op::Response::ResponseRange(found)) => {
                Ok(Update::Conflict(found.kvs.first().map(Stored::of).unwrap_or_default()))
            }
            _ => Err(Failure::KeyMissing),
        }
    }

    /// Writes the objects in one transaction, and returns its revision.
    pub(super) async fn put_all(
        &mut self,
        plan: &LoadPlan,
        objects: Vec<(String, Vec<u8>)>,
    ) -> Result<i64, Failure> {
        let success = objects.into_iter().map(|(key, value)| put(key.into(), value)).collect();
        let response = self.txn(plan, TxnRequest { success, ..TxnRequest::default() }).await?;
        Ok(revision(response.header.as_ref()))
    }

    /// Reads the next page of `list`, and moves `list` on to the following one, at the same
    /// revision.
    pub(super) async fn page(
        &mut self,
        plan: &LoadPlan,
        list: &mut RangeRequest,
    ) -> Result<RangeResponse, Failure> {
        let request = list.clone();
        let page = self.call(plan, |mut kv| async move { kv.range(request).await }).await?;
        if list.revision == 0 {
            list.revision = revision(page.header.as_ref());
        }
        if let Some(last) = page.kvs.last() {
            list.key = [&last.key[..], b"\0"].concat().into();
        }
        Ok(page)
    }

    /// Compacts the store, unless that was done already.
    pub(super) async fn compact(&mut self, plan: &LoadPlan, revision: i64) -> Result<(), Failure> {
        self.call(plan, |mut kv| async move {
            match kv.compact(CompactionRequest { revision, physical: false }).await {
                Err(status) if status.code() != Code::OutOfRange => Err(status),
                _ => Ok(Response::new(())),
            }
        })
        .await
    }

    async fn txn(&mut self, plan: &LoadPlan, request: TxnRequest) -> Result<TxnResponse, Failure> {
        self.call(plan, |mut kv| async move { kv.txn(request).await }).await
    }

    async fn call<T, F: Future<Output = Result<Response<T>, Status>>>(
        &mut self,
        plan: &LoadPlan,
        call: impl FnOnce(KvClient<Channel>) -> F,
    ) -> Result<T, Failure> {
        if self.kv.is_none() {
            *self = Self::open(plan, self.index).await;
        }
        let outcome = match self.kv.clone() {
            None => Err(Failure::NoConnection),
            Some(kv) => match timeout(plan.timeout, Box::pin(call(kv))).await {
                Ok(response) => response.map(Response::into_inner).map_err(Failure::from),
                Err(_elapsed) => Err(Failure::TimedOut(plan.timeout)),
            },
        };
        if outcome.is_err() {
            *self = Self { index: self.index + 1, kv: None };
        }
        outcome
    }
}

/// The request for the first page of the keys with `prefix`.
pub(super) fn list(prefix: &str, limit: i64, keys_only: bool) -> RangeRequest {
    let (key, range_end) = range(prefix);
    RangeRequest { key, range_end, limit, keys_only, ..RangeRequest::default() }
}

/// The first key with `prefix`, which ends with a slash, and the first one after those.
pub(super) fn range(prefix: &str) -> (Bytes, Bytes) {
    (prefix.to_owned().into(), format!("{}0", prefix.trim_end_matches('/')).into())
}

fn put(key: Bytes, value: Vec<u8>) -> RequestOp {
    let put = PutRequest { key, value: value.into(), ..PutRequest::default() };
    RequestOp { request: Some(Request::RequestPut(put)) }
}

fn revision(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}
