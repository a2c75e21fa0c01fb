//! The task that measures memory and queue delay for admission control.

use std::{sync::Weak, time::Duration};

use mainstay_world as world;

use crate::{admission::MemorySample, pipeline::Pipeline};

/// The time between two measurements.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// Measures the node periodically, so that no request has to. Ends with the service.
pub(crate) async fn sample_load(pipeline: Weak<Pipeline>) {
    while let Some(pipeline) = pipeline.upgrade() {
        let consensus = &pipeline.consensus;
        let stored = consensus.read(|store| store.space().bytes);
        let resident = world::memory_bytes_used().unwrap_or(stored);
        pipeline
            .admission
            .record_load(MemorySample { resident, stored }, consensus.take_queue_delay());
        pipeline.fallback.record_staleness(consensus.staleness_across_sites());
        drop(pipeline);
        world::sleep(SAMPLE_INTERVAL).await;
    }
}
