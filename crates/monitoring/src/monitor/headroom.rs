//! Samples how much is left of quota, disk and memory.

use std::time::Duration;

use mainstay_kv::Store;
use mainstay_service::MEMORY_SHED_PERCENT;
use mainstay_world::memory_bytes_used;

use crate::{
    reliability_state::MonitoredNode,
    warnings::{Forecaster, Headroom},
};

/// The time between two samples.
pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

/// Takes a sample of each resource.
pub(super) async fn sample(node: MonitoredNode<'_>) {
    if node.service.write_conditions().is_importing {
        // An import ends by itself, so its growth is no trend.
        node.reliability.state().forecaster = Forecaster::new();
        return;
    }
    let free_bytes = node.log.free_bytes().await;
    let space = node.replica.read(Store::space);
    let below = |limit: u64, used: u64| Headroom { left: limit as f64 - used as f64, limit };
    let disk = node.log.space_held_and_needed().zip(free_bytes).map(|((held, needed), free)| {
        Headroom { left: free as f64 + held as f64 - needed as f64, limit: 0 }
    });
    let memory = node.service.load().memory_bytes_max.zip(memory_bytes_used());
    let memory = memory.map(|(limit, used)| below(limit / 100 * MEMORY_SHED_PERCENT, used));
    let quota = Some(below(space.quota_bytes, space.bytes));
    node.reliability.state().forecaster.record([quota, disk, memory]);
}
