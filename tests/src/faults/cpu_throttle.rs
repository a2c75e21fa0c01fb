//! Limits the CPU time of a process, as in a container.
//!
//! The kernel enforces such a limit in periods of 100 ms: a process that has used up its share is
//! paused for the rest of the period. Stopping and resuming the process has the same effect,
//! independently of the machine and its load.

use std::time::Duration;

use tokio::{
    task::JoinHandle,
    time::{MissedTickBehavior, interval, sleep},
};

use crate::process::{Signal, send};

/// The length of a period: the kernel's default for `cpu.max`.
const PERIOD: Duration = Duration::from_millis(100);

/// Pauses a process for most of the time. Dropping it ends the limit, which must happen before the
/// process ends.
#[derive(Debug)]
pub struct CpuThrottle {
    process: u32,
    task: JoinHandle<()>,
}

impl CpuThrottle {
    /// Lets the process `id`, which the test has started, run for `percent` of the time.
    ///
    /// # Panics
    /// If `percent` is not between 1 and 99.
    #[must_use]
    pub fn to_percent(id: u32, percent: u32) -> Self {
        assert!((1..100).contains(&percent), "{percent} % is no share");
        let running = PERIOD * percent / 100;
        let task = tokio::spawn(async move {
            let mut periods = interval(PERIOD);
            periods.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                periods.tick().await;
                send(id, Signal::Continue);
                sleep(running).await;
                send(id, Signal::Stop);
            }
        });
        Self { process: id, task }
    }
}

impl Drop for CpuThrottle {
    fn drop(&mut self) {
        self.task.abort();
        send(self.process, Signal::Continue);
    }
}
