//! The shares of one client in the queues of reads and of writes.
//!
//! Both follow one verdict, because a flood of writes also slows reads, and the reverse.

use std::time::Duration;

use mainstay_resilience::adaptive_share::{AdaptiveShare, Neighbours, Traffic};

use crate::{entrance::Queue, protection::CLIENT_CONCURRENCY_DEFAULT};

/// The queue of one kind of request, with the measurements for its share.
#[derive(Debug)]
pub(super) struct SharedQueue {
    pub(super) queue: Queue,
    pub(super) share: AdaptiveShare,
    /// Whether a lowered share is in force.
    pub(super) is_holding_back: bool,
    pub(super) neighbours: Neighbours,
    /// The requests that have left the queue since `counted_at`.
    pub(super) ended: u64,
    counted_at: Duration,
}

impl SharedQueue {
    pub(super) fn new(places: u32) -> Self {
        Self {
            queue: Queue::new(places, places),
            share: AdaptiveShare::new(CLIENT_CONCURRENCY_DEFAULT),
            neighbours: Neighbours::default(),
            is_holding_back: false,
            ended: 0,
            counted_at: Duration::ZERO,
        }
    }

    fn take_traffic(&mut self, now: Duration) -> Traffic {
        let elapsed = now.saturating_sub(std::mem::replace(&mut self.counted_at, now));
        let rate =
            std::mem::take(&mut self.ended) * 1_000 / mainstay_world::whole_ms(elapsed).max(1);
        Traffic {
            rate,
            demand: self.queue.take_demand(),
            used: self.queue.used(),
            waiting: self.queue.waiting() as u64,
        }
    }
}

/// Adjusts both shares to the latency of light clients since the last call.
pub(super) fn adjust(reads: &mut SharedQueue, writes: &mut SharedQueue, now: Duration) {
    let (read, written) = (reads.take_traffic(now), writes.take_traffic(now));
    let pressure = reads.share.pressure(read).max(writes.share.pressure(written));
    let verdict = reads.neighbours.judge(pressure, now).max(writes.neighbours.judge(pressure, now));
    reads.share.adjust(verdict, read);
    writes.share.adjust(verdict, written);
}
