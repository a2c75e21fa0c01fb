//! The Lock service: locks for which the server waits.

use bytes::Bytes;
use mainstay_consensus::RequestRejection;
use mainstay_etcd_protocol::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use mainstay_kv::{Delete, KeyRange};
use mainstay_service::{LockError, LockGrant, RequestContext, ServiceError};
use tonic::Status;

use crate::{alarms::StoreSizeEffect, error, state::ApiState};

/// The time to live of the lease for a client without one, as in etcd's sessions.
const LEASE_TTL_MS: u64 = 60_000;

pub(crate) async fn lock(
    api: &ApiState,
    context: &RequestContext,
    request: LockRequest,
) -> Result<LockResponse, Status> {
    let LockRequest { name, lease } = request;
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
        0 => {
            let granted = api.service.lease_grant(context, 0, LEASE_TTL_MS).await;
            granted.map_err(error::from_service)?.outcome.0
        }
        lease => lease,
    };
    let request = mainstay_service::LockRequest { name, limit: 1, value };
    api.service.lock(context, request, lease).await.map_err(|error| match error {
        LockError::Interrupted(ServiceError::RequestRejection(RequestRejection::ShuttingDown)) => {
            error::server_stopped()
        }
        LockError::Service(error) | LockError::Interrupted(error) => error::from_service(error),
        LockError::LeaseEnded { .. } | LockError::Lost { .. } => {
            Status::unknown("mutex: session is expired")
        }
        other => Status::failed_precondition(format!("etcdserver: {other}")),
    })
}

pub(crate) async fn unlock(
    api: &ApiState,
    context: &RequestContext,
    request: UnlockRequest,
) -> Result<UnlockResponse, Status> {
    let UnlockRequest { key } = request;
    if key.is_empty() {
        return Err(error::key_empty());
    }
    let delete = Delete { range: KeyRange::key(key), want_previous: false };
    let deleted = api.service.delete(context, delete).await.map_err(error::from_service)?;
    Ok(UnlockResponse { header: Some(api.header_at(deleted.revision)) })
}
