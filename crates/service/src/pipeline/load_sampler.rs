//! The task that measures memory and queue delay for admission control.

use std::{sync::Weak, time::Duration};

use mainstay_world as world;

use crate::{admission::MemorySample, pipeline::Pipeline};

/// The time between two measurements, and the same while no request arrives and the store keeps its
/// size.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
const IDLE_INTERVAL: Duration = Duration::from_millis(250);

/// Only one of this many samples of an idle node asks the OS for the memory.
const IDLE_SAMPLES: u32 = 4;

/// Measures the node periodically, so that no request has to. Ends with the service.
pub(crate) async fn sample_load(pipeline: Weak<Pipeline>) {
    let (mut resident, mut last_activity, mut idle_samples) = (0, None, 0);
    while let Some(pipeline) = pipeline.upgrade() {
        let (fixed, cached) =
            pipeline.replica.read(|store| (store.fixed_memory_bytes(), store.cached_value_bytes()));
        let stored = fixed + cached;
        pipeline.admission.record_fixed_memory(fixed);
        let load = pipeline.admission.load();
        let activity = Some((stored, load.admitted, load.urgent));
        let is_idle = std::mem::replace(&mut last_activity, activity) == activity;
        idle_samples = if is_idle { (idle_samples + 1) % IDLE_SAMPLES } else { 0 };
        if idle_samples == 0 {
            resident = world::memory_bytes_used().unwrap_or(stored);
        }
        pipeline
            .admission
            .record_load(MemorySample { resident, stored }, pipeline.log.take_queue_delay());
        pipeline.fallback.record_staleness(pipeline.log.staleness_across_sites());
        drop(pipeline);
        world::sleep_aligned(if is_idle { IDLE_INTERVAL } else { SAMPLE_INTERVAL }).await;
    }
}
