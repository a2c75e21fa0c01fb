//! The two lanes of the proposal queues, and the queueing delay in the ordinary lane.
//!
//! A lease must not expire because its renewal waits behind ten thousand puts. So the leader's
//! queue and the forwarding to the leader each have a second lane with its own capacity. The caller
//! decides what is urgent.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use mainstay_world::Instant;

use crate::write_trace::{WriteStage, WriteStopwatch};

/// The largest proposal that waits for others to join its batch.
pub(super) const LINGERING_BYTES_MAX: usize = 4 * 1024;

/// How a proposal is queued and timed.
#[derive(Debug, Clone, Default)]
pub struct ProposeOptions {
    /// Whether it takes the urgent lane.
    pub is_urgent: bool,
    /// Times its stages.
    pub stopwatch: Option<Arc<WriteStopwatch>>,
}

impl ProposeOptions {
    /// Whether a proposal may wait for others to join its batch. A large one justifies a batch of
    /// its own.
    pub(super) const fn may_linger(&self, body: &[u8]) -> bool {
        !self.is_urgent && body.len() <= LINGERING_BYTES_MAX
    }

    /// Records that `stage` of this write has ended, if the write is timed.
    pub(crate) fn lap(&self, stage: WriteStage) {
        if let Some(stopwatch) = &self.stopwatch {
            stopwatch.lap(stage);
        }
    }
}

/// One value for each lane.
#[derive(Debug, Clone)]
pub(crate) struct PriorityLanes<T> {
    pub(crate) urgent: T,
    pub(crate) ordinary: T,
}

impl<T> PriorityLanes<T> {
    /// The value of the lane that a proposal with these options takes.
    pub(crate) const fn of(&self, handling: &ProposeOptions) -> &T {
        if handling.is_urgent { &self.urgent } else { &self.ordinary }
    }
}

/// The shortest time that an ordinary proposal has waited in a queue, in microseconds. A burst
/// leaves it low; only a standing queue raises it.
#[derive(Debug, Clone)]
pub(crate) struct QueueDelay(Arc<AtomicU64>);

impl QueueDelay {
    pub(crate) fn new() -> Self {
        Self(Arc::new(AtomicU64::new(u64::MAX)))
    }

    /// Records the delay of a batch whose newest proposal was queued at `queued`. If the batch has
    /// emptied the queue, the delay counts as zero, because no backlog is left.
    pub(crate) fn note(&self, queued: Instant, is_emptied: bool) {
        let waited = if is_emptied { Duration::ZERO } else { queued.elapsed() };
        self.0.fetch_min(u64::try_from(waited.as_micros()).unwrap_or(u64::MAX), Relaxed);
    }

    /// Returns and resets the shortest delay since the last call; `None` if no batch has left the
    /// queue.
    pub(crate) fn take(&self) -> Option<Duration> {
        let micros = self.0.swap(u64::MAX, Relaxed);
        (micros != u64::MAX).then(|| Duration::from_micros(micros))
    }
}
