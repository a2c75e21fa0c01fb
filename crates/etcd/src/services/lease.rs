//! The Lease service.
//!
//! etcd uses seconds, the store milliseconds. Granted times are rounded up and remaining times
//! rounded down, so that a client never assumes that a lease lives longer than it does.

use std::sync::Arc;

use futures_util::{StreamExt as _, future::join_all, stream};
use mainstay_etcd_protocol::{
    convert::{is_alarm, signed},
    etcdserverpb::{
        LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
        LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse,
        LeaseStatus, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
    },
};
use mainstay_kv::KeepAlive;
use mainstay_service::{Consistency, RequestContext, ServiceError};
use mainstay_world::planted;
use tonic::Status;

use crate::{
    alarms::StoreSizeEffect,
    error,
    grpc::{
        RequestStream,
        context::with_new_deadline,
        message::OutgoingMessage,
        stream_end::{ResponseStream, until_leaderless, until_stopped},
    },
    state::ApiState,
};

/// The renewals that have arrived on a stream are served in groups, of which several are in flight.
/// So they share log entries, however far away the other nodes are.
const GROUP_RENEWALS_MAX: usize = 256;
const GROUPS_AT_A_TIME: usize = 64;

const MS_PER_SECOND: u64 = 1_000;

pub(crate) async fn grant(
    api: &ApiState,
    context: &RequestContext,
    LeaseGrantRequest { ttl, id }: LeaseGrantRequest,
) -> Result<LeaseGrantResponse, Status> {
    api.may_write(context, StoreSizeEffect::Grows).await?;
    // A negative time to live becomes the minimum, like all that are too short.
    let ttl_ms = u64::try_from(ttl).unwrap_or_default().saturating_mul(MS_PER_SECOND);
    let granted = api.service.lease_grant(context, id.cast_unsigned(), ttl_ms).await;
    let granted = granted.map_err(error::from_service)?;
    let (id, ttl_ms) = granted.outcome;
    Ok(LeaseGrantResponse {
        header: Some(api.header_at(granted.revision)),
        id: signed(id),
        ttl: seconds_up(ttl_ms),
        error: String::new(),
    })
}

pub(crate) async fn revoke(
    api: &ApiState,
    context: &RequestContext,
    LeaseRevokeRequest { id }: LeaseRevokeRequest,
) -> Result<LeaseRevokeResponse, Status> {
    api.may_write(context, StoreSizeEffect::Frees).await?;
    let revoked =
        api.service.lease_revoke(context, id.cast_unsigned()).await.map_err(error::from_service)?;
    let header = Some(api.header_at(revoked.revision));
    Ok(LeaseRevokeResponse { header })
}

pub(crate) fn keep_alive(
    api: &Arc<ApiState>,
    context: RequestContext,
    requests: RequestStream,
) -> ResponseStream<OutgoingMessage> {
    let (handling, requires_leader) = (Arc::clone(api), requests.requires_leader);
    let responses = requests
        .decoded()
        .ready_chunks(GROUP_RENEWALS_MAX)
        .map(move |group| renew(Arc::clone(&handling), with_new_deadline(&context), group))
        .buffered(GROUPS_AT_A_TIME)
        .flat_map(stream::iter);
    let responses = until_stopped(responses.map(OutgoingMessage::of), api.stopping());
    until_leaderless(responses, api, requires_leader)
}

pub(crate) async fn time_to_live(
    api: &ApiState,
    context: &RequestContext,
    LeaseTimeToLiveRequest { id, keys }: LeaseTimeToLiveRequest,
) -> Result<LeaseTimeToLiveResponse, Status> {
    let read = api
        .service
        .lease(context, Consistency::Linearizable, id.cast_unsigned(), keys)
        .await
        .map_err(error::from_service)?;
    let header = Some(api.header_at(read.revision));
    let none = LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() };
    let response = match read.value {
        None => none,
        Some(lease) => LeaseTimeToLiveResponse {
            // Some time has passed since the store's clock was last advanced.
            ttl: signed(lease.remaining_ms.saturating_sub(1) / MS_PER_SECOND),
            granted_ttl: seconds_up(lease.ttl_ms),
            keys: lease.keys,
            ..none
        },
    };
    Ok(response)
}

pub(crate) async fn leases(
    api: &ApiState,
    context: &RequestContext,
    _request: LeaseLeasesRequest,
) -> Result<LeaseLeasesResponse, Status> {
    let read = api
        .service
        .leases(context, Consistency::Linearizable)
        .await
        .map_err(error::from_service)?;
    let header = Some(api.header_at(read.revision));
    let leases = read.value.into_iter().filter(|id| !is_alarm(*id));
    let leases = leases.map(|id| LeaseStatus { id: signed(id) }).collect();
    Ok(LeaseLeasesResponse { header, leases })
}

/// Renews the leases of `requests`, up to the first error, which ends the stream.
fn renew(
    api: Arc<ApiState>,
    context: RequestContext,
    requests: Vec<Result<LeaseKeepAliveRequest, Status>>,
) -> impl Future<Output = impl Iterator<Item = Result<LeaseKeepAliveResponse, Status>>> {
    // The requests take far more memory than their ids, so the future does not keep them.
    let mut failure = None;
    let ids =
        requests.into_iter().map_while(|request| request.map_err(|it| failure = Some(it)).ok());
    let ids: Vec<u64> = ids.map(|request| request.id.cast_unsigned()).collect();
    async move {
        // Taken before the renewal, so that it does not claim a later revision than the renewal
        // saw.
        let header = Some(api.header());
        let (renewals, error) = renew_until_error(&api, context, ids).await;
        let response = move |KeepAlive { id, ttl_ms }| {
            let mut ttl = ttl_ms.map_or(0, seconds_up);
            planted!(api.service.buggify(), RenewRevoked, ttl = ttl.max(1));
            Ok(LeaseKeepAliveResponse { header, id: id.cast_signed(), ttl })
        };
        renewals
            .into_iter()
            .map(response)
            .chain(error.map(error::from_service).or(failure).map(Err))
    }
}

async fn renew_until_error(
    api: &ApiState,
    context: RequestContext,
    ids: Vec<u64>,
) -> (Vec<KeepAlive>, Option<ServiceError>) {
    if ids.is_empty() {
        return (Vec::new(), None);
    }
    let renew = |ids| api.service.lease_keep_all_alive(context.clone(), ids);
    let results = match renew(ids.clone()).await {
        // A lease of another user must not cost the client the others.
        Err(ServiceError::Denied(_)) if ids.len() > 1 => {
            join_all(ids.iter().map(|id| renew(vec![*id]))).await
        }
        result => vec![result],
    };
    let mut renewals = Vec::new();
    for result in results {
        match result {
            Ok(written) => renewals.extend(written.outcome),
            Err(error) => return (renewals, Some(error)),
        }
    }
    (renewals, None)
}

const fn seconds_up(ms: u64) -> i64 {
    signed(ms.div_ceil(MS_PER_SECOND))
}
