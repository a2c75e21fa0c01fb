//! `GET /v1/capacity`: what this node uses of its resources, for `mainstay doctor --capacity`.

use std::sync::Arc;

use mainstay_api::Capacity;
use mainstay_kv::Store;
use mainstay_monitoring::process;
use mainstay_service::Access;

use crate::{
    answer::{self, milliseconds},
    context,
    query::Query,
    router::{Answered, Asked},
    running_node::RunningNode,
};

/// `GET /v1/capacity`.
pub(crate) async fn get(node: Arc<RunningNode>, mut request: Asked) -> Answered {
    node.door.require(&context::take(&mut request), "capacity", Access::Status).await?;
    Query::parse(request.uri().query(), &[])?;
    let consensus = node.door.consensus();
    let disk_free_bytes = consensus.free_bytes().await;
    let (space, connections) = (node.door.store(Store::space), node.metrics.connections());
    let capacity = Capacity {
        uptime_ms: milliseconds(node.metrics.uptime()),
        busy_ms: milliseconds(process::busy_time()),
        applied_index: consensus.status().applied_index,
        memory_bytes: process::resident_bytes(),
        memory_bytes_max: node.door.load().memory_bytes_max,
        store_bytes: space.bytes,
        quota_bytes: space.quota_bytes,
        log_bytes: consensus.storage().map_or(0, |storage| storage.log_bytes()),
        disk_free_bytes,
        connections: connections.open as u64,
        connections_max: connections.max as u64,
    };
    Ok(answer::json(node.front.stamp.now(), &capacity))
}
