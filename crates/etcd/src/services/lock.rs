//! The Lock service: locks for which the server waits.

use bytes::Bytes;
use mainstay_consensus::RequestRejection;
use mainstay_etcd_protocol::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use mainstay_kv::{Delete, KeyRange};
use mainstay_service::{LockError, LockGrant, LockLease, RequestContext, ServiceError};
use tonic::Status;

use crate::{alarms::StoreSizeEffect, error, state::ApiState};

/// The time to live of the lease for a client without one, as in etcd's sessions.
const LEASE_TTL_MS: u64 = 60_000;

pub(crate) async fn lock(
    api: &ApiState,
    context: &RequestContext,
    LockRequest { name, lease }: LockRequest,
) -> Result<LockResponse, Status> {
    let LockGrant { key, revision, .. } = acquire(api, context, name, lease, None).await?;
    Ok(LockResponse { header: Some(api.header_at(revision)), key })
}

/// Waits until the caller is the only holder of `name`.
pub(super) async fn acquire(
    api: &ApiState,
    context: &RequestContext,
    name: Bytes,
    lease: i64,
    value: Option<Bytes>,
) -> Result<LockGrant, Status> {
    api.may_write(context, StoreSizeEffect::Grows).await?;
    let lease = match lease.cast_unsigned() {
        0 => LockLease::New { ttl_ms: LEASE_TTL_MS },
        id => LockLease::Given(id),
    };
    let request =
        mainstay_service::LockRequest { name: name.into(), limit: 1, value, lease, wait: None };
    api.service.lock(context, request).await.map_err(|error| match error {
        LockError::Service(cause) => error::from_service(cause),
        LockError::Interrupted(cause) | LockError::Abandoned { cause, .. } => match cause {
            ServiceError::RequestRejection(RequestRejection::ShuttingDown) => {
                error::server_stopped()
            }
            cause => error::from_service(cause),
        },
        LockError::LeaseEnded { .. } | LockError::Lost { .. } => {
            Status::unknown("mutex: session is expired")
        }
        other => Status::failed_precondition(format!("etcdserver: {other}")),
    })
}

pub(crate) async fn unlock(
    api: &ApiState,
    context: &RequestContext,
    UnlockRequest { key }: UnlockRequest,
) -> Result<UnlockResponse, Status> {
    if key.is_empty() {
        return Err(error::key_empty());
    }
    let delete = Delete { range: KeyRange::key(key), want_previous: false };
    let deleted = api.service.delete(context, delete).await.map_err(error::from_service)?;
    Ok(UnlockResponse { header: Some(api.header_at(deleted.revision)) })
}
