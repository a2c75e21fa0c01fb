//! Lets long work for watches proceed in slices, a few at a time on the whole node.
//!
//! If each of a thousand streams only yielded after a slice, all other tasks would wait for a
//! thousand slices. So a stream with more to do asks one task for its next turn. It holds nothing
//! that others wait for, so a stream that is no longer polled blocks nobody.

use std::{
    collections::VecDeque,
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::sync::{mpsc, oneshot};

/// The steps of a slice. A step takes a few microseconds at most, like one small message.
const SLICE_STEPS: usize = 256;

/// The slices that start before all other tasks run.
const SLICES_MAX: usize = 4;

/// Work that takes one step for each item.
type Job = Box<dyn Iterator<Item = ()> + Send>;

/// The jobs that wait for their next slice: up to two turns for each set of watches, one job for
/// each set that was dropped, and one for each change that concerns all sets.
#[derive(Debug)]
pub(crate) struct SliceQueue(mpsc::UnboundedSender<Job>);

impl SliceQueue {
    /// A queue, and the task that works on it until the queue is dropped. Without that task, jobs
    /// run at once.
    pub(crate) fn new() -> (Self, impl Future<Output = ()> + Send + 'static) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (Self(sender), run(receiver))
    }

    /// Runs `steps` in the background.
    pub(crate) fn push(&self, steps: impl Iterator<Item = ()> + Send + 'static) {
        if let Err(mpsc::error::SendError(steps)) = self.0.send(Box::new(steps)) {
            steps.for_each(drop);
        }
    }

    /// Completes when the caller may work for one slice.
    pub(crate) fn turn(&self) -> oneshot::Receiver<()> {
        let (granted, turn) = oneshot::channel();
        self.push(std::iter::once_with(move || {
            let _unless_dropped = granted.send(());
        }));
        turn
    }
}

async fn run(mut pushed: mpsc::UnboundedReceiver<Job>) {
    let mut jobs = VecDeque::new();
    while let Some(job) = pushed.recv().await {
        jobs.push_back(job);
        while !jobs.is_empty() {
            for _ in 0..SLICES_MAX {
                jobs.extend(std::iter::from_fn(|| pushed.try_recv().ok()));
                let Some(mut job) = jobs.pop_front() else { break };
                if job.by_ref().take(SLICE_STEPS).count() == SLICE_STEPS {
                    jobs.push_back(job);
                }
            }
            tokio::task::yield_now().await;
        }
    }
}

/// Counts the steps of a caller, and makes it wait for a turn when its slice is used up.
#[derive(Debug)]
pub(crate) struct Pace {
    /// The steps that need no turn after a time without work.
    free_steps: usize,
    steps_left: usize,
    turn: Option<oneshot::Receiver<()>>,
}

impl Pace {
    pub(crate) const fn new(free_steps: usize) -> Self {
        Self { free_steps, steps_left: free_steps, turn: None }
    }

    /// Ready while the caller may take a step.
    pub(crate) fn poll(&mut self, context: &mut Context<'_>, slices: &SliceQueue) -> Poll<()> {
        if self.steps_left == 0 {
            let turn = self.turn.get_or_insert_with(|| slices.turn());
            let _also_without_task = ready!(Pin::new(turn).poll(context));
            (self.turn, self.steps_left) = (None, SLICE_STEPS);
        }
        Poll::Ready(())
    }

    pub(crate) const fn spend(&mut self, steps: usize) {
        self.steps_left = self.steps_left.saturating_sub(steps);
    }

    /// Notes that the caller has nothing to do.
    pub(crate) const fn rest(&mut self) {
        self.steps_left = self.free_steps;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    };

    use super::*;

    #[tokio::test]
    async fn other_tasks_run_after_a_few_slices_however_many_jobs_wait() {
        const JOBS: usize = 100;
        const STEPS: usize = 1_000;
        let (slices, task) = SliceQueue::new();
        let done = Arc::new(AtomicUsize::new(0));
        for _ in 0..JOBS {
            let done = Arc::clone(&done);
            slices.push((0..STEPS).map(move |_step| {
                done.fetch_add(1, Ordering::Relaxed);
            }));
        }
        let task = mainstay_world::spawn(task);
        let other = mainstay_world::spawn(async move {
            let mut seen = 0;
            while seen < JOBS * STEPS {
                let before = std::mem::replace(&mut seen, done.load(Ordering::Relaxed));
                // Two tasks that yield may swap their order.
                assert!(seen - before <= 2 * SLICES_MAX * SLICE_STEPS, "{before} to {seen}");
                tokio::task::yield_now().await;
            }
        });
        other.await.expect("has its turns");
        drop(slices);
        task.await.expect("ends with the queue");
    }
}
