//! Throttles tasks that walk the whole store while entries are applied.
//!
//! Yielding between chunks is not enough where the nodes share few cores: each hop of a write would
//! wait for a chunk. Only measured work counts; waiting for the disk or a peer is a pause already.
//! The sender of a snapshot is throttled by the time on its connection instead: see
//! `peer::snapshot_stream`.

use std::time::Duration;

use mainstay_world::{self as world, Instant};

/// After this much work there is a pause.
const WORK: Duration = Duration::from_micros(500);

/// See [`WORK`].
const REST: Duration = Duration::from_millis(1);

/// The work done since the last pause.
#[derive(Debug, Default)]
pub struct ScanThrottle {
    worked: Duration,
}

impl ScanThrottle {
    /// Runs `work` and adds the time that it takes.
    pub fn work<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let begun = Instant::now();
        let done = work();
        self.worked += begun.elapsed();
        done
    }

    /// Yields to other tasks; pauses if that is due.
    pub async fn pause(&mut self) {
        if self.worked < WORK {
            tokio::task::yield_now().await;
        } else {
            world::sleep(REST).await;
            self.worked = Duration::ZERO;
        }
    }
}
