//! The Election service: leader elections among clients.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream;
use mainstay_etcd_protocol::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use mainstay_kv::{EventKind, KeyRange, KeyValue};
use mainstay_service::{RequestContext, Watch, WatchMessage};
use tonic::Status;

use crate::{
    convert::{key_range::prefix, key_value::pair, signed},
    grpc::shutdown::{ResponseStream, until_damaged, until_stopped},
    services::wait_queue::{WaitQueueClient, watch_end_status},
    state::ApiState,
};

pub(crate) async fn campaign(
    api: &Arc<ApiState>,
    context: &RequestContext,
    request: CampaignRequest,
) -> Result<CampaignResponse, Status> {
    let CampaignRequest { name, lease, value } = request;
    let client = WaitQueueClient::new(api, context);
    let entry = client.enqueue(&name, lease, value.clone()).await?;
    // As in etcd, the header is that of the first write, not of the later ones.
    let header = Some(entry.header);
    if entry.value_before.as_ref().is_some_and(|before| *before != value) {
        let (key, revision) = (entry.key.clone(), entry.revision);
        if client.write(key, revision, entry.lease, value).await?.is_none() {
            return Err(not_leader());
        }
    }
    let leader = LeaderKey {
        name,
        key: entry.key.clone(),
        rev: signed(entry.revision),
        lease: signed(entry.lease),
    };
    client.wait_until_first(entry).await?;
    Ok(CampaignResponse { header, leader: Some(leader) })
}

pub(crate) async fn proclaim(
    api: &Arc<ApiState>,
    context: &RequestContext,
    request: ProclaimRequest,
) -> Result<ProclaimResponse, Status> {
    let ProclaimRequest { leader, value } = request;
    let LeaderKey { key, rev, lease, .. } = leader.ok_or_else(leader_key_missing)?;
    let lease = lease.cast_unsigned();
    let written =
        WaitQueueClient::new(api, context).write(key, rev.cast_unsigned(), lease, value).await?;
    match written {
        Some(header) => Ok(ProclaimResponse { header: Some(header) }),
        None => Err(not_leader()),
    }
}

pub(crate) async fn leader(
    api: &Arc<ApiState>,
    context: &RequestContext,
    request: LeaderRequest,
) -> Result<LeaderResponse, Status> {
    let LeaderRequest { name } = request;
    match WaitQueueClient::new(api, context).first(&name).await? {
        (Some(leader), revision) => Ok(response(api, leader, revision)),
        (None, _) => Err(Status::unknown("election: no leader")),
    }
}

pub(crate) fn observe(
    api: &Arc<ApiState>,
    context: RequestContext,
    request: LeaderRequest,
) -> Result<ResponseStream<LeaderResponse>, Status> {
    let LeaderRequest { name } = request;
    let observer =
        ElectionObserver { client: WaitQueueClient::new(api, &context), name, leader: None };
    let leaders = stream::try_unfold(observer, |mut observer| async move {
        Ok::<_, Status>(Some((observer.next().await?, observer)))
    });
    Ok(until_damaged(until_stopped(leaders, api.stopping()), api))
}

pub(crate) async fn resign(
    api: &Arc<ApiState>,
    context: &RequestContext,
    request: ResignRequest,
) -> Result<ResignResponse, Status> {
    let ResignRequest { leader } = request;
    let LeaderKey { key, rev, .. } = leader.ok_or_else(leader_key_missing)?;
    let header = WaitQueueClient::new(api, context).dequeue(key, rev.cast_unsigned()).await?;
    Ok(ResignResponse { header: Some(header) })
}

/// Observes the leaders of an election.
struct ElectionObserver {
    client: WaitQueueClient,
    name: Bytes,
    /// The watch of the present leader's key.
    leader: Option<Watch>,
}

impl ElectionObserver {
    /// Waits for the next leader, or for the next value that the present one proclaims.
    async fn next(&mut self) -> Result<LeaderResponse, Status> {
        loop {
            let Some(watch) = &mut self.leader else {
                let (leader, revision) = self.client.first(&self.name).await?;
                if let Some(leader) = leader {
                    let key = KeyRange::key(leader.key.clone());
                    self.leader = Some(self.client.watch(key, revision + 1)?);
                    return Ok(response(&self.client.api, leader, revision));
                }
                self.wait_for_a_candidate(revision + 1).await?;
                continue;
            };
            match watch.next().await {
                Some(WatchMessage::Changes(changes)) => {
                    let revision = changes.revision();
                    let Some(event) = changes.events().last() else { continue };
                    if event.kind == EventKind::Put {
                        return Ok(response(&self.client.api, event.pair.clone(), revision));
                    }
                    self.leader = None;
                }
                Some(WatchMessage::Progress { .. }) => {}
                Some(WatchMessage::Compacted { .. }) => self.leader = None,
                ended => return Err(watch_end_status(ended.as_ref())),
            }
        }
    }

    async fn wait_for_a_candidate(&mut self, from_revision: u64) -> Result<(), Status> {
        let range = prefix(&[&self.name[..], b"/"].concat());
        let mut watch = self.client.watch(range, from_revision)?;
        match watch.next().await {
            Some(WatchMessage::Cancelled { .. }) | None => Err(watch_end_status(None)),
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

fn not_leader() -> Status {
    Status::unknown("election: not leader")
}
