//! The calls of a load through etcd's API, which measure a node and etcd alike.

use std::{io, ops::Range};

use anyhow::{Context, ensure};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use mainstay_client::Credentials;
use mainstay_etcd_protocol::{
    channel::Channel,
    etcdserverpb::{
        AuthenticateRequest, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
        WatchCreateRequest, WatchRequest, WatchResponse, auth_client::AuthClient,
        kv_client::KvClient, lease_client::LeaseClient, request_op, watch_client::WatchClient,
        watch_request::RequestUnion,
    },
};
use tonic::{Status, Streaming, codegen::http::Uri};

use crate::bench::{
    failure::Failure,
    plan::{LoadPlan, TargetApi},
    request::{PREFIX, key},
};

/// The first key after those with [`PREFIX`].
const PREFIX_END: &str = "bench0";
/// The limit of a message with events; a watch that catches up gets many at once.
const EVENTS_BYTES_MAX: usize = 256 * 1024 * 1024;

/// A gRPC connection; cheap to clone.
#[derive(Clone)]
pub(crate) struct Connection {
    channel: Channel,
    origin: Uri,
}

impl Connection {
    /// Connects to the endpoint with this index, and logs in if the plan has a user.
    pub(crate) async fn open(plan: &LoadPlan, index: usize) -> io::Result<Self> {
        let endpoint = plan.endpoint(index);
        let origin: Uri = endpoint.to_string().parse().map_err(io::Error::other)?;
        let channel = Channel::open(endpoint.connect(plan.net.as_ref()), None).await?;
        let Some((name, password)) =
            plan.credentials.as_ref().and_then(Credentials::name_and_password)
        else {
            return Ok(Self { channel, origin });
        };
        let mut auth = AuthClient::with_origin(channel.clone(), origin.clone());
        let login = auth.authenticate(AuthenticateRequest { name, password }).await;
        let token = login.map_err(|status| io::Error::other(status.message()))?.into_inner().token;
        Ok(Self { channel: channel.with_token(token.parse().map_err(io::Error::other)?), origin })
    }

    pub(crate) fn kv(&self) -> EtcdKvClient {
        EtcdKvClient(KvClient::with_origin(self.channel.clone(), self.origin.clone()))
    }

    /// The client for any call; a page of large values may have many megabytes.
    pub(crate) fn kv_client(&self) -> KvClient<Channel> {
        self.kv().0.max_decoding_message_size(EVENTS_BYTES_MAX)
    }

    pub(crate) fn lease_client(&self) -> LeaseClient<Channel> {
        LeaseClient::with_origin(self.channel.clone(), self.origin.clone())
    }

    /// Opens a stream with these watches, without waiting for their confirmations.
    pub(crate) async fn watch_stream(
        &self,
        watches: impl Iterator<Item = WatchCreateRequest> + Send + 'static,
    ) -> Result<Streaming<WatchResponse>, Status> {
        let request =
            |create| WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let mut client = WatchClient::with_origin(self.channel.clone(), self.origin.clone())
            .max_decoding_message_size(EVENTS_BYTES_MAX);
        // The request stays open, as that of a client that may send more.
        let requests = stream::iter(watches.map(request)).chain(stream::pending());
        Ok(client.watch(requests).await?.into_inner())
    }

    /// Opens a stream with a watch for each of `keys`, where `None` means all keys of the benchmark.
    /// Returns when the server has confirmed them all.
    pub(crate) async fn watch(
        &self,
        keys: Vec<Option<u64>>,
    ) -> anyhow::Result<Streaming<WatchResponse>> {
        let count = keys.len();
        let watches = keys.into_iter().map(|number| {
            let (key, range_end) = match number {
                Some(number) => (key(number).into(), Bytes::new()),
                None => (PREFIX.into(), PREFIX_END.into()),
            };
            WatchCreateRequest { key, range_end, ..WatchCreateRequest::default() }
        });
        let mut responses = self.watch_stream(watches).await?;
        let mut created = 0;
        while created < count {
            let response = responses.message().await?.context("the stream has ended")?;
            ensure!(!response.canceled, "the watch was refused: {}", response.cancel_reason);
            created += usize::from(response.created);
        }
        Ok(responses)
    }
}

/// Opens the connections with these indexes, for clients to share; none for the native API. A client
/// whose connection is missing opens its own, and counts the failure.
pub(crate) async fn shared_connections(
    plan: &LoadPlan,
    indexes: Range<usize>,
) -> Vec<EtcdKvClient> {
    let mut connections = Vec::new();
    for index in indexes.filter(|_index| plan.api == TargetApi::Etcd) {
        connections.extend(Connection::open(plan, index).await.as_ref().map(Connection::kv));
    }
    connections
}

/// The calls for keys.
#[derive(Clone)]
pub(crate) struct EtcdKvClient(KvClient<Channel>);

impl EtcdKvClient {
    pub(crate) async fn get(&mut self, number: u64, serializable: bool) -> Result<(), Failure> {
        let key = key(number).into();
        outcome(self.0.range(RangeRequest { key, serializable, ..RangeRequest::default() }).await)
    }

    pub(crate) async fn put(&mut self, number: u64, value: Bytes) -> Result<(), Failure> {
        outcome(self.0.put(put_request(number, value)).await)
    }

    /// Deletes the keys in one revision.
    pub(crate) async fn delete_all(&mut self, keys: Range<u64>) -> Result<(), Failure> {
        let (key, range_end) = (key(keys.start).into(), key(keys.end).into());
        let request = DeleteRangeRequest { key, range_end, prev_kv: false };
        outcome(self.0.delete_range(request).await)
    }

    /// Writes the keys in one transaction.
    pub(crate) async fn put_all(&mut self, keys: Range<u64>, value: &Bytes) -> Result<(), Failure> {
        let put = |number| request_op::Request::RequestPut(put_request(number, value.clone()));
        let success = keys.map(|number| RequestOp { request: Some(put(number)) }).collect();
        outcome(self.0.txn(TxnRequest { success, ..TxnRequest::default() }).await)
    }
}

fn put_request(number: u64, value: Bytes) -> PutRequest {
    PutRequest { key: key(number).into(), value, ..PutRequest::default() }
}

fn outcome<T>(response: Result<T, Status>) -> Result<(), Failure> {
    response.map(drop).map_err(Failure::from)
}
