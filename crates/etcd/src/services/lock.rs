//! The Lock service: locks for which the server waits.

use std::sync::Arc;

use bytes::Bytes;
use mainstay_etcd_protocol::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use mainstay_kv::{Delete, KeyRange};
use mainstay_service::RequestContext;
use tonic::Status;

use crate::{error, services::wait_queue::WaitQueueClient, state::ApiState};

pub(crate) async fn lock(
    api: &Arc<ApiState>,
    context: &RequestContext,
    request: LockRequest,
) -> Result<LockResponse, Status> {
    let LockRequest { name, lease } = request;
    let client = WaitQueueClient::new(api, context);
    let entry = client.enqueue(&name, lease, Bytes::new()).await?;
    let key = entry.key.clone();
    let header = Some(client.wait_until_first(entry).await?);
    Ok(LockResponse { header, key })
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
