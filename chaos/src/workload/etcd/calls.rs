//! Sends calls over the etcd API and converts the responses for the checkers.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::stream;
use mainstay_etcd_protocol::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest,
    LeaseRevokeRequest, LeaseTimeToLiveRequest, PutRequest, RangeRequest, RequestOp,
    ResponseHeader, TxnRequest, compare::TargetUnion, kv_client::KvClient,
    lease_client::LeaseClient, request_op,
};
use mainstay_world::{self as world, Net, Rng};
use tonic::{Code, Request, Status};

use super::channel::{Channel, NoResponse};
use crate::{
    history::{self, Call, CasExpectation, Consistency, Outcome, Response, Staleness, ValueRead},
    record::SharedRunRecord,
    workload::now_us,
};

/// The timeout of a call, as sent to the node.
const TIMEOUT: Duration = Duration::from_millis(1_000);

/// How long the client waits for a response: slightly longer than the timeout.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(1_300);

const MS_PER_SECOND: u64 = 1_000;

/// Messages with the code `Unavailable` that guarantee that the call had no effect.
const WITHOUT_EFFECT: [&str; 2] = ["etcdserver: no leader", "etcdserver: unhealthy cluster"];

/// Status codes that guarantee that the call had no effect.
const REFUSED: [Code; 5] = [
    Code::InvalidArgument,
    Code::NotFound,
    Code::FailedPrecondition,
    Code::OutOfRange,
    Code::ResourceExhausted,
];

/// The connections to all nodes.
pub(in crate::workload) struct EtcdCalls {
    channels: Vec<Channel>,
    net: Arc<dyn Net>,
    record: SharedRunRecord,
}

type CallResult = Result<(Option<ResponseHeader>, Response), Status>;

impl EtcdCalls {
    pub(in crate::workload) fn new(
        host_count: u32,
        net: Arc<dyn Net>,
        record: SharedRunRecord,
    ) -> Self {
        let channels = (0..host_count).map(|node| Channel::new(Arc::clone(&net), node)).collect();
        Self { channels, net, record }
    }

    /// Creates a separate connection to the node.
    pub(in crate::workload) fn new_channel(&self, node: u32) -> Channel {
        Channel::new(Arc::clone(&self.net), node)
    }

    /// Executes a call. Returns its outcome and the id of the member that responded.
    pub(in crate::workload) async fn execute(
        &self,
        node: u32,
        call: &Call,
        rng: &mut Rng,
    ) -> (Outcome, Option<u64>) {
        let channel = &self.channels[node as usize];
        let result = world::timeout(
            self.record.timeout(RESPONSE_TIMEOUT),
            Box::pin(self.send(channel, call, rng)),
        )
        .await;
        let writes = !matches!(call, Call::Get { .. } | Call::LeaseTimeToLive { .. });
        match result {
            Ok(Ok((header, response))) => {
                let header = header.unwrap_or_default();
                let revision = unsigned(header.revision);
                (Outcome::Ok { revision, repeated: false, response }, Some(header.member_id))
            }
            Ok(Err(status)) => {
                let outcome = failed(&status, writes);
                note_status(&self.record, node, &status);
                (outcome, None)
            }
            Err(_elapsed) => {
                channel.forget();
                let outcome = if writes {
                    Outcome::Unknown
                } else {
                    Outcome::Refused { code: "no answer".to_owned() }
                };
                (outcome, None)
            }
        }
    }

    async fn send(&self, channel: &Channel, call: &Call, rng: &mut Rng) -> CallResult {
        let timeout = self.record.timeout(TIMEOUT);
        match call {
            Call::Put { .. } | Call::Get { .. } | Call::Delete { .. } | Call::Compact { .. } => {
                key_value(channel, call, timeout).await
            }
            Call::CompareAndSet { key, expected, value, lease, .. } => {
                let past = rng.percent(20).then(|| self.some_past_revision(rng));
                let txn = compare_and_set(key, expected, value, *lease, past);
                let mut client = KvClient::with_origin(channel.clone(), channel.origin());
                let result = client.txn(request(txn, timeout)).await?.into_inner();
                Ok((result.header, Response::Compared { succeeded: result.succeeded }))
            }
            Call::LeaseGrant { .. }
            | Call::LeaseKeepAlive { .. }
            | Call::LeaseRevoke { .. }
            | Call::LeaseTimeToLive { .. } => lease(channel, call, timeout).await,
        }
    }

    /// A random revision close to the compaction revision, which may be compacted.
    fn some_past_revision(&self, rng: &mut Rng) -> u64 {
        let compacted = self.record.lock().compacted();
        (compacted + rng.below(6)).saturating_sub(3).max(1)
    }
}

async fn key_value(channel: &Channel, call: &Call, timeout: Duration) -> CallResult {
    let mut client = KvClient::with_origin(channel.clone(), channel.origin());
    match call {
        Call::Put { key, value, lease, .. } => {
            let put = PutRequest { prev_kv: true, ..put(key, value, *lease) };
            let result = client.put(request(put, timeout)).await?.into_inner();
            Ok((result.header, Response::Put { created: result.prev_kv.is_none() }))
        }
        Call::Get { key, consistency } => {
            let range = RangeRequest {
                key: key.clone(),
                serializable: *consistency == Consistency::Stale,
                revision: match consistency {
                    Consistency::Past(revision) => signed(*revision),
                    Consistency::Linearizable | Consistency::Stale => 0,
                },
                ..RangeRequest::default()
            };
            let result = client.range(request(range, timeout)).await?.into_inner();
            let found = result.kvs.into_iter().next().map(|pair| ValueRead {
                value: pair.value,
                mod_revision: unsigned(pair.mod_revision),
            });
            // etcd does not report the staleness of serializable reads.
            let staleness = (*consistency == Consistency::Stale).then_some(Staleness::Unknown);
            Ok((result.header, Response::Got { found, staleness }))
        }
        Call::Delete { key, .. } => {
            let delete = DeleteRangeRequest { key: key.clone(), ..DeleteRangeRequest::default() };
            let result = client.delete_range(request(delete, timeout)).await?.into_inner();
            Ok((result.header, Response::Deleted { deleted: result.deleted > 0 }))
        }
        Call::Compact { revision } => {
            let compaction =
                CompactionRequest { revision: signed(*revision), ..CompactionRequest::default() };
            let result = client.compact(request(compaction, timeout)).await?.into_inner();
            Ok((result.header, Response::Compacted))
        }
        other => unreachable!("{other} is not about keys"),
    }
}

async fn lease(channel: &Channel, call: &Call, timeout: Duration) -> CallResult {
    let mut client = LeaseClient::with_origin(channel.clone(), channel.origin());
    match call {
        Call::LeaseGrant { ttl_ms } => {
            let ttl = signed(ttl_ms.div_ceil(MS_PER_SECOND));
            let result =
                client.lease_grant(request(LeaseGrantRequest { ttl, id: 0 }, timeout)).await?;
            let result = result.into_inner();
            let (lease, ttl_ms) = (unsigned(result.id), unsigned(result.ttl) * MS_PER_SECOND);
            Ok((result.header, Response::LeaseGranted { lease, ttl_ms }))
        }
        Call::LeaseKeepAlive { lease } => {
            let once = stream::iter([LeaseKeepAliveRequest { id: signed(*lease) }]);
            let mut responses = client.lease_keep_alive(Request::new(once)).await?.into_inner();
            let result = responses.message().await?.ok_or_else(broken)?;
            let ttl_ms = (result.ttl > 0).then(|| unsigned(result.ttl) * MS_PER_SECOND);
            Ok((result.header, Response::LeaseKeptAlive { ttl_ms }))
        }
        Call::LeaseRevoke { lease } => {
            let revocation = LeaseRevokeRequest { id: signed(*lease) };
            let result = client.lease_revoke(request(revocation, timeout)).await?.into_inner();
            Ok((result.header, Response::LeaseRevoked { deleted: 0 }))
        }
        Call::LeaseTimeToLive { lease } => {
            let question = LeaseTimeToLiveRequest { id: signed(*lease), keys: false };
            let result = client.lease_time_to_live(request(question, timeout)).await?.into_inner();
            let left_ms = u64::try_from(result.ttl).ok().map(|ttl| ttl * MS_PER_SECOND);
            Ok((result.header, Response::LeaseTimeToLive { left_ms }))
        }
        other => unreachable!("{other} is not about leases"),
    }
}

/// Records an error returned by a node. Connection errors are not recorded.
pub(in crate::workload) fn note_status(record: &SharedRunRecord, node: u32, status: &Status) {
    if std::error::Error::source(status).is_some() {
        return;
    }
    let status = history::GrpcError {
        at_us: now_us(),
        node,
        code: format!("{:?}", status.code()),
        text: status.message().to_owned(),
    };
    record.lock().history.statuses.push(status);
}

fn failed(status: &Status, writes: bool) -> Outcome {
    let refused = || Outcome::Refused { code: status.message().to_owned() };
    let Some(source) = std::error::Error::source(status) else {
        let had_no_effect = REFUSED.contains(&status.code())
            || status.code() == Code::Unavailable && WITHOUT_EFFECT.contains(&status.message());
        return if !writes || had_no_effect { refused() } else { Outcome::Unknown };
    };
    let unsent = source.downcast_ref::<NoResponse>().is_some_and(|broken| !broken.sent);
    if !writes || unsent { refused() } else { Outcome::Unknown }
}

/// The error for a stream that ended without a response.
fn broken() -> Status {
    let mut status = Status::unavailable("no answer");
    status.set_source(Arc::new(NoResponse { sent: true }));
    status
}

fn request<T>(message: T, timeout: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    request
}

fn put(key: &Bytes, value: &Bytes, lease: u64) -> PutRequest {
    PutRequest {
        key: key.clone(),
        value: value.clone(),
        lease: signed(lease),
        ..PutRequest::default()
    }
}

/// Writes the key if it is as expected. With `past`, the transaction also reads that revision, and
/// fails without writing if it is compacted.
fn compare_and_set(
    key: &Bytes,
    expected: &CasExpectation,
    value: &Bytes,
    lease: u64,
    past: Option<u64>,
) -> TxnRequest {
    use mainstay_etcd_protocol::etcdserverpb::compare::{CompareResult, CompareTarget};

    let (target, operand) = match expected {
        CasExpectation::Absent => (CompareTarget::Create, TargetUnion::CreateRevision(0)),
        CasExpectation::ModRevision(revision) => {
            (CompareTarget::Mod, TargetUnion::ModRevision(signed(*revision)))
        }
        CasExpectation::Value(value) => (CompareTarget::Value, TargetUnion::Value(value.clone())),
    };
    let compare = Compare {
        result: CompareResult::Equal.into(),
        target: target.into(),
        key: key.clone(),
        target_union: Some(operand),
        ..Compare::default()
    };
    let operation = |request| RequestOp { request: Some(request) };
    let read = |revision: u64| {
        let range = RangeRequest {
            key: key.clone(),
            revision: signed(revision),
            ..RangeRequest::default()
        };
        operation(request_op::Request::RequestRange(range))
    };
    let write = operation(request_op::Request::RequestPut(put(key, value, lease)));
    TxnRequest {
        compare: vec![compare],
        success: [write].into_iter().chain(past.map(read)).collect(),
        failure: vec![read(0)],
    }
}

pub(super) const fn unsigned(number: i64) -> u64 {
    number.cast_unsigned()
}

pub(super) const fn signed(number: u64) -> i64 {
    number.cast_signed()
}
