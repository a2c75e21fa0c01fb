//! The task that measures memory and queue delay for the limits at the door.

use std::{sync::Weak, time::Duration};

use mainstay_world as world;

use crate::{admission::Sizes, pipeline::Writes};

/// The time between two measurements.
const UPKEEP_INTERVAL: Duration = Duration::from_millis(100);

/// Measures the node periodically, so that no request has to. Ends with the door.
pub(crate) async fn keep_up(writes: Weak<Writes>) {
    while let Some(writes) = writes.upgrade() {
        let consensus = &writes.consensus;
        let stored = consensus.read(|store| store.space().bytes);
        let resident = world::memory_bytes_used().unwrap_or(stored);
        writes.entrance.upkeep(Sizes { resident, stored }, consensus.take_queue_delay());
        writes.fallback.note(consensus.staleness_across_sites());
        drop(writes);
        world::sleep(UPKEEP_INTERVAL).await;
    }
}
