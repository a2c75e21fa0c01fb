//! Models CPU time. Simulated time otherwise passes only while a node waits.
//!
//! The node reports the number of changed keys whenever its apply task yields. All tasks of the
//! node are then paused for the corresponding time, as on a busy processor, so heartbeats, votes
//! and responses to clients are delayed. A long uninterrupted operation therefore causes a long
//! delay.

use std::sync::Arc;

use mainstay_world::NodeClock;
use parking_lot::Mutex;

/// The length of a simulation step.
const STEP_US: u64 = 1_000;

/// The processor of one node.
#[derive(Debug, Default)]
pub(crate) struct SimulatedCpu {
    /// The CPU time for one changed key; 0 disables the model.
    us_per_change: u64,
    state: Mutex<CpuState>,
}

#[derive(Debug, Default)]
struct CpuState {
    clock: Option<Arc<NodeClock>>,
    /// The CPU time that has not been simulated yet.
    pending_us: u64,
    /// Whether a fault pauses the process, also one that starts meanwhile.
    is_stopped: bool,
}

impl SimulatedCpu {
    pub(crate) fn new(us_per_change: u64) -> Self {
        Self { us_per_change, state: Mutex::default() }
    }

    /// Resets the processor for a new process with this clock.
    pub(crate) fn start(&self, clock: Arc<NodeClock>) {
        let mut state = self.state.lock();
        (state.clock, state.pending_us) = (Some(clock), 0);
        state.hold_or_release();
    }

    /// Releases the clock of an ended process, with the tasks that wait for it.
    pub(crate) fn end(&self) {
        let ended = self.state.lock().clock.take();
        // Dropping a task may lock the state again.
        drop(ended);
    }

    /// Adds the CPU time for changed keys.
    pub(crate) fn worked(&self, changes: u64) {
        if self.us_per_change == 0 {
            return;
        }
        let mut state = self.state.lock();
        state.pending_us += changes * self.us_per_change;
        state.hold_or_release();
    }

    /// Called at the beginning of each simulation step.
    pub(crate) fn step_begins(&self) {
        let mut state = self.state.lock();
        if state.pending_us >= STEP_US {
            state.pending_us -= STEP_US;
            state.hold_or_release();
        }
    }

    /// Pauses or resumes the process.
    pub(crate) fn stop(&self, is_stopped: bool) {
        let mut state = self.state.lock();
        state.is_stopped = is_stopped;
        state.hold_or_release();
    }
}

impl CpuState {
    fn hold_or_release(&self) {
        let Some(clock) = &self.clock else { return };
        if self.is_stopped || self.pending_us >= STEP_US { clock.pause() } else { clock.resume() }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mainstay_world::{Scope, sleep};

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[tokio::test(start_paused = true)]
    async fn simulated_work_pauses_the_node_for_its_duration() {
        let clock = Arc::new(NodeClock::simulated(0, 1.0));
        let cpu = SimulatedCpu::new(100);
        cpu.start(Arc::clone(&clock));
        let node = mainstay_world::spawn(Scope::simulated(1, clock).run(sleep(MS)));
        tokio::task::yield_now().await;
        cpu.worked(30);
        for _step in 0..2 {
            tokio::time::sleep(MS).await;
            cpu.step_begins();
        }
        assert!(!node.is_finished(), "it went on in the midst of its work");
        cpu.step_begins();
        node.await.expect("it goes on");
    }

    #[tokio::test(start_paused = true)]
    async fn a_paused_process_stays_paused_when_its_work_is_done() {
        let clock = Arc::new(NodeClock::simulated(0, 1.0));
        let cpu = SimulatedCpu::new(1_000);
        cpu.start(Arc::clone(&clock));
        let node = mainstay_world::spawn(Scope::simulated(1, clock).run(sleep(MS)));
        cpu.stop(true);
        cpu.worked(1);
        cpu.step_begins();
        tokio::time::sleep(Duration::from_millis(5)).await;
        assert!(!node.is_finished(), "it went on although it was stopped");
        cpu.stop(false);
        node.await.expect("it goes on");
    }
}
