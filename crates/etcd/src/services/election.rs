//! The Election service: leader elections among clients.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream;
use mainstay_etcd_protocol::{
    convert::signed,
    v3electionpb::{
        CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse,
        ProclaimRequest, ProclaimResponse, ResignRequest, ResignResponse,
    },
};
use mainstay_kv::{
    Compare, Delete, EventKind, KeyRange, KeyValue, Operand, Operation, Put, RangeQuery, Relation,
    SortOrder, SortTarget, Txn, lock_key,
};
use mainstay_service::{
    Consistency, LockGrant, RequestContext, TxnResult, Watch, WatchMessage, WatchRequest,
};
use tonic::Status;

use crate::{
    alarms::StoreSizeEffect,
    convert::pair,
    error,
    grpc::{
        context::with_new_deadline,
        stream_end::{ResponseStream, until_damaged, until_stopped},
    },
    services::lock::acquire,
    state::ApiState,
};

pub(crate) async fn campaign(
    api: &ApiState,
    context: &RequestContext,
    CampaignRequest { name, lease, value }: CampaignRequest,
) -> Result<CampaignResponse, Status> {
    let value = Some(Bytes::copy_from_slice(&value));
    let LockGrant { key, token, lease, joined_revision, .. } =
        acquire(api, context, name.clone(), lease, value).await?;
    // As in etcd, the header is that of joining, which for a repetition precedes its write.
    let header = Some(api.header_at(token.max(joined_revision - 1)));
    let leader = LeaderKey { name, key, rev: signed(token), lease: signed(lease) };
    Ok(CampaignResponse { header, leader: Some(leader) })
}

pub(crate) async fn proclaim(
    api: &ApiState,
    context: &RequestContext,
    ProclaimRequest { leader, value }: ProclaimRequest,
) -> Result<ProclaimResponse, Status> {
    let leader = leader.ok_or_else(leader_key_missing)?;
    api.may_write(context, StoreSizeEffect::Grows).await?;
    let (value, lease) = (Some(Bytes::copy_from_slice(&value)), Some(leader.lease.cast_unsigned()));
    let put = Put { key: leader.key.clone(), value, lease, want_previous: false };
    let result = run_as(api, context, leader, Operation::Put(put)).await?;
    if !result.outcome.succeeded {
        return Err(Status::unknown("election: not leader"));
    }
    Ok(ProclaimResponse { header: Some(api.header_at(result.revision)) })
}

pub(crate) async fn leader(
    api: &ApiState,
    context: &RequestContext,
    request: LeaderRequest,
) -> Result<LeaderResponse, Status> {
    match first_key(api, context, &request.name).await? {
        (Some(leader), revision) => Ok(response(api, leader, revision)),
        (None, _) => Err(Status::unknown("election: no leader")),
    }
}

pub(crate) async fn observe(
    api: &Arc<ApiState>,
    context: RequestContext,
    LeaderRequest { name }: LeaderRequest,
) -> Result<ResponseStream<LeaderResponse>, Status> {
    let observer = ElectionObserver { api: Arc::clone(api), context, name, leader: None };
    let leaders = stream::try_unfold(observer, |mut observer| async move {
        Ok::<_, Status>(Some((observer.next().await?, observer)))
    });
    Ok(until_damaged(until_stopped(leaders, api.stopping()), api))
}

pub(crate) async fn resign(
    api: &ApiState,
    context: &RequestContext,
    request: ResignRequest,
) -> Result<ResignResponse, Status> {
    let leader = request.leader.ok_or_else(leader_key_missing)?;
    let delete = Delete { range: KeyRange::key(leader.key.clone()), want_previous: false };
    let result = run_as(api, context, leader, Operation::Delete(delete)).await?;
    Ok(ResignResponse { header: Some(api.header_at(result.revision)) })
}

/// Runs `operation` if the key of `leader` still is the one that it was given.
async fn run_as(
    api: &ApiState,
    context: &RequestContext,
    leader: LeaderKey,
    operation: Operation,
) -> Result<TxnResult, Status> {
    let (range, operand) = (KeyRange::key(leader.key), Operand::CreateRevision(leader.rev));
    let compares = vec![Compare { range, relation: Relation::Equal, operand }];
    let txn = Txn { compares, success: vec![operation], failure: Vec::new() };
    api.service.txn(context, Consistency::Linearizable, txn).await.map_err(error::from_service)
}

/// The oldest key below `name`, which etcd calls the leader even if it has no lease, and the
/// store's revision.
async fn first_key(
    api: &ApiState,
    context: &RequestContext,
    name: &[u8],
) -> Result<(Option<KeyValue>, u64), Status> {
    let query = RangeQuery {
        limit: 1,
        order: SortOrder::Ascend,
        target: SortTarget::CreateRevision,
        ..RangeQuery::new(KeyRange::prefix(lock_key::prefix(name)))
    };
    let read = api.service.range(context, Consistency::Linearizable, &query).await;
    let mut read = read.map_err(error::from_service)?;
    Ok((read.value.pairs.pop(), read.revision))
}

/// Observes the leaders of an election.
struct ElectionObserver {
    api: Arc<ApiState>,
    context: RequestContext,
    name: Bytes,
    /// The watch of the present leader's key.
    leader: Option<Watch>,
}

impl ElectionObserver {
    /// Waits for the next leader, or for the next value that the present one proclaims.
    async fn next(&mut self) -> Result<LeaderResponse, Status> {
        loop {
            let Some(watch) = &mut self.leader else {
                let context = with_new_deadline(&self.context);
                let (leader, revision) = first_key(&self.api, &context, &self.name).await?;
                if let Some(leader) = leader {
                    let key = KeyRange::key(leader.key.clone());
                    self.leader = Some(self.watch(key, revision + 1)?);
                    return Ok(response(&self.api, leader, revision));
                }
                self.wait_for_a_candidate(revision + 1).await?;
                continue;
            };
            match watch.next().await {
                Some(WatchMessage::Changes(changes)) => {
                    let revision = changes.revision();
                    let Some(event) = changes.events().last() else { continue };
                    if event.kind == EventKind::Put {
                        return Ok(response(&self.api, event.pair.clone(), revision));
                    }
                    self.leader = None;
                }
                Some(WatchMessage::Progress { .. }) => {}
                Some(WatchMessage::Compacted { .. }) => self.leader = None,
                Some(WatchMessage::Cancelled { .. }) | None => return Err(error::server_stopped()),
            }
        }
    }

    fn watch(&self, range: KeyRange, from_revision: u64) -> Result<Watch, Status> {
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

    async fn wait_for_a_candidate(&mut self, from_revision: u64) -> Result<(), Status> {
        let range = KeyRange::prefix(lock_key::prefix(&self.name));
        let mut watch = self.watch(range, from_revision)?;
        match watch.next().await {
            Some(WatchMessage::Cancelled { .. }) | None => Err(error::server_stopped()),
            // The caller reads the queue again.
            Some(_) => Ok(()),
        }
    }
}

fn response(api: &ApiState, leader: KeyValue, revision: u64) -> LeaderResponse {
    LeaderResponse { header: Some(api.header_at(revision)), kv: Some(pair(leader)) }
}

fn leader_key_missing() -> Status {
    Status::unknown("\"leader\" field must be provided")
}
