//! `GET /v1/capacity`: what this node uses of its resources, for `mainstay doctor --capacity`.

use mainstay_api::Capacity;
use mainstay_kv::Store;
use mainstay_service::Access;

use crate::{
    http::{
        answer::{self, milliseconds},
        context,
        front::{Answered, Asked, SharedFront},
        query::Query,
    },
    process,
};

/// `GET /v1/capacity`.
pub(crate) async fn get(front: SharedFront, mut request: Asked) -> Answered {
    front.door.require(&context::take(&mut request), "capacity", Access::Status).await?;
    Query::parse(request.uri().query(), &[])?;
    let consensus = front.door.consensus();
    let disk_free_bytes = consensus.free_bytes().await;
    let (space, connections) = (front.door.store(Store::space), &front.metrics.connections);
    let capacity = Capacity {
        uptime_ms: milliseconds(front.metrics.started.elapsed()),
        busy_ms: milliseconds(process::busy_time()),
        applied_index: consensus.status().applied_index,
        memory_bytes: process::resident_bytes(),
        memory_bytes_max: front.door.load().memory_bytes_max,
        store_bytes: space.bytes,
        quota_bytes: space.quota_bytes,
        log_bytes: consensus.storage().map_or(0, |storage| storage.log_bytes()),
        disk_free_bytes,
        connections: connections.count() as u64,
        connections_max: connections.max() as u64,
    };
    Ok(answer::json(front.stamp.now(), &capacity))
}
