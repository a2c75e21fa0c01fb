//! A thread for computations that take long.
//!
//! A task that computes for longer than a heartbeat delays all tasks of its thread, and may cost an
//! election. Such work goes to a thread of its own, which starts with the first computation. Only a
//! limited number may wait. A computation that panics fails alone; the thread goes on.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        OnceLock,
        mpsc::{SyncSender, sync_channel},
    },
};

use tokio::sync::oneshot;

use crate::{clock::is_simulated, scope::BoxFuture, task::supervision::spawn_critical_thread};

type Job = Box<dyn FnOnce() + Send>;

/// A thread that computes one thing at a time. It ends when this is dropped.
pub struct WorkerThread {
    name: &'static str,
    waiting_max: usize,
    /// `None` if the thread could not be started.
    jobs: OnceLock<Option<SyncSender<Job>>>,
}

/// A computation was not done, because too many were waiting or the thread could not be started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("too much waits to be computed")]
pub struct WorkerThreadBusy;

impl WorkerThread {
    /// A thread with this name, for which `waiting_max` computations may wait.
    #[must_use]
    pub const fn new(name: &'static str, waiting_max: usize) -> Self {
        Self { name, waiting_max, jobs: OnceLock::new() }
    }

    /// Computes `work` on the thread. In a simulation, which has no threads, it is done at once.
    ///
    /// # Errors
    /// [`WorkerThreadBusy`]; nothing was computed.
    pub fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> BoxFuture<'static, Result<T, WorkerThreadBusy>> {
        if is_simulated() {
            let result = work();
            return Box::pin(async { Ok(result) });
        }
        let (done, result) = oneshot::channel();
        let job: Job = Box::new(move || {
            // Nothing is computed for a caller that has stopped waiting.
            if !done.is_closed() {
                drop(done.send(work()));
            }
        });
        let jobs = self.jobs.get_or_init(|| start(self.name, self.waiting_max));
        let queued = jobs.as_ref().is_some_and(|jobs| jobs.try_send(job).is_ok());
        Box::pin(async move {
            if queued {
                result.await.map_err(|_panicked| WorkerThreadBusy)
            } else {
                Err(WorkerThreadBusy)
            }
        })
    }
}

fn start(name: &'static str, waiting_max: usize) -> Option<SyncSender<Job>> {
    let (jobs, queue) = sync_channel::<Job>(waiting_max);
    let run = move || queue.into_iter().for_each(|job| drop(catch_unwind(AssertUnwindSafe(job))));
    spawn_critical_thread(name, run).ok().map(|()| jobs)
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc, thread};

    use super::*;

    #[tokio::test]
    async fn a_computation_that_panics_does_not_end_the_thread() {
        let worker = WorkerThread::new("test", 2);
        assert_eq!(worker.run(|| panic!("on purpose")).await, Err::<(), _>(WorkerThreadBusy));
        assert_eq!(worker.run(|| 2).await, Ok(2));
    }

    #[tokio::test]
    async fn nothing_is_computed_for_a_caller_that_stopped_waiting() {
        // The thread may not have taken the first one yet when the last one is queued.
        let worker = WorkerThread::new("test", 3);
        let (go_on, wait) = mpsc::channel::<()>();
        let first = worker.run(move || wait.recv().is_ok());
        let (computed, results) = mpsc::channel();
        let also_computed = computed.clone();
        drop(worker.run(move || computed.send(1)));
        let last = worker.run(move || also_computed.send(2));
        go_on.send(()).expect("it waits");
        assert!(first.await.is_ok() && last.await.is_ok());
        assert_eq!(results.iter().collect::<Vec<_>>(), [2]);
    }

    #[tokio::test]
    async fn work_is_done_on_the_thread_and_only_a_few_may_wait() {
        let worker = WorkerThread::new("test", 2);
        let (go_on, wait) = mpsc::channel::<()>();
        let (began, has_begun) = mpsc::channel();
        let first = worker.run(move || {
            began.send(thread::current().name().map(str::to_owned)).expect("is awaited");
            wait.recv().is_ok()
        });
        assert_eq!(has_begun.recv().expect("it begins").as_deref(), Some("test"));
        let waiting = [worker.run(|| 2), worker.run(|| 3)];
        assert_eq!(worker.run(|| 4).await, Err(WorkerThreadBusy));
        go_on.send(()).expect("it waits");
        assert_eq!(first.await, Ok(true));
        for (result, expected) in waiting.into_iter().zip([2, 3]) {
            assert_eq!(result.await, Ok(expected));
        }
    }
}
