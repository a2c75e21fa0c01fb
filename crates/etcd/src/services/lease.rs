//! The Lease service.
//!
//! etcd uses seconds, the store milliseconds. Granted times are rounded up and remaining times
//! rounded down, so that a client never assumes that a lease lives longer than it does.

use std::sync::Arc;

use futures_util::StreamExt as _;
use mainstay_etcd_protocol::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use mainstay_kv::Refusal;
use mainstay_service::{Consistency, DoorError, RequestContext};
use tonic::Status;

use crate::{
    alarms::{Write, is_alarm},
    error,
    grpc::{
        Requests,
        context::next_step,
        leader_loss::until_leaderless,
        message::Reply,
        shutdown::{Answers, until_stopped},
    },
    sabotage,
    state::{Shared, signed},
};

/// The most concurrent renewals of one stream; they are answered in order.
const KEEP_ALIVES_AT_A_TIME: usize = 64;

const MS_PER_SECOND: u64 = 1_000;

pub(crate) async fn grant(
    api: &Shared,
    context: &RequestContext,
    request: LeaseGrantRequest,
) -> Result<LeaseGrantResponse, Status> {
    let LeaseGrantRequest { ttl, id } = request;
    api.may_write(context, Write::Grows).await?;
    // A negative time to live becomes the minimum, like all that are too short.
    let ttl_ms = u64::try_from(ttl).unwrap_or_default().saturating_mul(MS_PER_SECOND);
    let granted = api.door.lease_grant(context, id.cast_unsigned(), ttl_ms).await;
    let granted = granted.map_err(error::of_door)?;
    let (id, ttl_ms) = granted.outcome;
    Ok(LeaseGrantResponse {
        header: Some(api.header_at(granted.revision)),
        id: signed(id),
        ttl: seconds_up(ttl_ms),
        error: String::new(),
    })
}

pub(crate) async fn revoke(
    api: &Shared,
    context: &RequestContext,
    request: LeaseRevokeRequest,
) -> Result<LeaseRevokeResponse, Status> {
    let LeaseRevokeRequest { id } = request;
    api.may_write(context, Write::Frees).await?;
    let revoked =
        api.door.lease_revoke(context, id.cast_unsigned()).await.map_err(error::of_door)?;
    let header = Some(api.header_at(revoked.revision));
    Ok(LeaseRevokeResponse { header })
}

pub(crate) fn keep_alive(
    api: &Arc<Shared>,
    context: RequestContext,
    requests: Requests,
) -> Answers<Reply> {
    let (answering, requires_leader) = (Arc::clone(api), requests.requires_leader);
    let answers = requests
        .decoded()
        .map(move |request| renew(Arc::clone(&answering), next_step(&context), request))
        .buffered(KEEP_ALIVES_AT_A_TIME);
    let answers = until_stopped(answers.map(Reply::of), api.stopping());
    until_leaderless(answers, api, requires_leader)
}

pub(crate) async fn time_to_live(
    api: &Shared,
    context: &RequestContext,
    request: LeaseTimeToLiveRequest,
) -> Result<LeaseTimeToLiveResponse, Status> {
    let LeaseTimeToLiveRequest { id, keys } = request;
    let read = api
        .door
        .lease(context, Consistency::Linearizable, id.cast_unsigned(), keys)
        .await
        .map_err(error::of_door)?;
    let header = Some(api.header_at(read.revision));
    let none = LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() };
    let response = match read.answer {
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
    api: &Shared,
    context: &RequestContext,
    _request: LeaseLeasesRequest,
) -> Result<LeaseLeasesResponse, Status> {
    let read = api.door.leases(context, Consistency::Linearizable).await.map_err(error::of_door)?;
    let header = Some(api.header_at(read.revision));
    let leases = read.answer.into_iter().filter(|id| !is_alarm(*id));
    let leases = leases.map(|id| LeaseStatus { id: signed(id) }).collect();
    Ok(LeaseLeasesResponse { header, leases })
}

async fn renew(
    api: Arc<Shared>,
    context: RequestContext,
    request: Result<LeaseKeepAliveRequest, Status>,
) -> Result<LeaseKeepAliveResponse, Status> {
    let id = request?.id;
    // Taken before the renewal, so that it does not claim a later revision than the renewal saw.
    let header = Some(api.header());
    let kept = api.door.lease_keep_alive(context, id.cast_unsigned()).await;
    let ttl = match kept {
        Ok(kept) => seconds_up(kept.outcome),
        Err(DoorError::Refused(Refusal::LeaseNotFound { .. })) => {
            sabotage::ttl_of_missing_lease(api.door.buggify(), 0)
        }
        Err(error) => return Err(error::of_door(error)),
    };
    Ok(LeaseKeepAliveResponse { header, id, ttl })
}

const fn seconds_up(ms: u64) -> i64 {
    signed(ms.div_ceil(MS_PER_SECOND))
}
