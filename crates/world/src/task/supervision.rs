//! Supervises the background tasks and threads of a node, so that none ends unnoticed.
//!
//! | started with | if it panics | if it returns |
//! |---|---|---|
//! | [`spawn_critical`] | the node ends | the node ends |
//! | [`spawn_critical_job`], [`spawn_critical_thread`] | the node ends | it is done |
//! | [`spawn_restarted`], [`restarted`] | it starts again | it starts again |
//! | [`spawn_restarted_thread`] | it starts again | it is done |
//!
//! After [`TaskSupervisor::expect_ends`] every task may return, and none is restarted. A task
//! that hangs is not detected.
//!
//! In a simulation every failure is a panic that fails the run. Supervision draws no random number
//! and starts no task of its own.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    thread,
    time::Duration,
};

use futures_util::FutureExt as _;

use crate::{
    clock::{is_simulated, timeout},
    scope::{BoxFuture, JoinHandle, spawn, task_supervisor},
    task_supervisor::{TaskFailure, TaskSupervisor},
};

/// Starts a task that runs until the node shuts down, and whose state cannot be trusted or rebuilt
/// after a failure. If it panics or returns earlier, the node ends.
#[track_caller]
pub fn spawn_critical(name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
    let task: BoxFuture<'static, ()> = Box::pin(task);
    spawn_critical_job(name, task.map(move |()| record_return(name)));
}

fn record_return(task: &'static str) {
    let supervisor = task_supervisor();
    if !supervisor.expects_ends() {
        record(&supervisor, TaskFailure { task, panicked: false, is_critical: true });
    }
}

/// Starts a task that may return at any time. If it panics, the node ends, and the handle reports
/// the panic as well.
#[track_caller]
pub fn spawn_critical_job<T: Send + 'static>(
    name: &'static str,
    job: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    spawn(critical(name, Box::pin(job)))
}

async fn critical<T>(task: &'static str, job: BoxFuture<'static, T>) -> T {
    caught(job).await.unwrap_or_else(|panic| {
        task_supervisor().record(TaskFailure { task, panicked: true, is_critical: true });
        resume_unwind(panic)
    })
}

/// Starts a task that runs until the node shuts down. If it panics or returns earlier, `start`
/// makes a new one after a pause. The handle completes when the task has ended for good.
#[track_caller]
pub fn spawn_restarted<F: Future<Output = ()> + Send + 'static>(
    name: &'static str,
    start: impl FnMut() -> F + Send + 'static,
) -> JoinHandle<()> {
    spawn(restarted(name, start))
}

/// As [`spawn_restarted`], for a loop that runs in the caller's task and may borrow from it.
pub fn restarted<'a, F: Future + Send + 'a>(
    name: &'static str,
    mut start: impl FnMut() -> F + Send + 'a,
) -> BoxFuture<'a, ()> {
    Box::pin(keep_running(name, Box::new(move || Box::pin(start().map(drop)))))
}

async fn keep_running<'a>(
    task: &'static str,
    mut start: Box<dyn FnMut() -> BoxFuture<'a, ()> + Send + 'a>,
) {
    let supervisor = task_supervisor();
    supervisor.register(task);
    loop {
        // `start` is called inside, since it may panic as well.
        let panicked = caught(async { start().await }).await.is_err();
        if supervisor.expects_ends() {
            return;
        }
        let pause = record(&supervisor, TaskFailure { task, panicked, is_critical: false });
        if timeout(pause, supervisor.shutdown()).await.is_ok() {
            return;
        }
    }
}

/// Starts a thread that may return at any time. If it panics, the node ends.
///
/// # Errors
/// If the operating system cannot start a thread.
pub fn spawn_critical_thread(
    name: &'static str,
    run: impl FnOnce() + Send + 'static,
) -> io::Result<()> {
    let supervisor = task_supervisor();
    start_thread(name, move || {
        if catch_unwind(AssertUnwindSafe(run)).is_err() {
            supervisor.record(TaskFailure { task: name, panicked: true, is_critical: true });
        }
    })
}

/// Starts a thread that may return at any time. If it panics, `run` is called again after a pause.
///
/// # Errors
/// If the operating system cannot start a thread.
pub fn spawn_restarted_thread(
    name: &'static str,
    mut run: impl FnMut() + Send + 'static,
) -> io::Result<()> {
    let supervisor = task_supervisor();
    supervisor.register(name);
    start_thread(name, move || {
        while catch_unwind(AssertUnwindSafe(&mut run)).is_err() && !supervisor.expects_ends() {
            let failure = TaskFailure { task: name, panicked: true, is_critical: false };
            thread::sleep(supervisor.record(failure));
        }
    })
}

fn start_thread(name: &str, run: impl FnOnce() + Send + 'static) -> io::Result<()> {
    thread::Builder::new().name(name.to_owned()).spawn(run).map(drop)
}

/// Records the failure of a task, which fails a simulation; returns the pause before a restart.
fn record(supervisor: &TaskSupervisor, failure: TaskFailure) -> Duration {
    assert!(!is_simulated(), "{failure}");
    supervisor.record(failure)
}

/// Runs `future` and catches its panic, unless the node is simulated: there the scope catches it.
async fn caught<F: Future>(future: F) -> thread::Result<F::Output> {
    match AssertUnwindSafe(future).catch_unwind().await {
        Err(panic) if is_simulated() => resume_unwind(panic),
        outcome => outcome,
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, sync::Arc};

    use tokio::sync::mpsc;

    use super::*;
    use crate::{Instant, NodeClock, Scope, TaskReport, sleep, whole_ms};

    const MINUTE: Duration = Duration::from_secs(60);

    /// Runs a test in the scope of a production node.
    async fn supervised(test: impl AsyncFnOnce(TaskSupervisor)) {
        Scope::production().run(async { test(task_supervisor()).await }).await;
    }

    async fn panics() {
        panic!("on purpose");
    }

    /// Returns when all other tasks wait: paused time advances only then.
    async fn settle() {
        sleep(Duration::from_millis(1)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_task_that_panics_or_returns_is_restarted_after_pauses_that_grow_to_a_limit() {
        supervised(async |supervisor| {
            let (started, mut starts) = mpsc::unbounded_channel();
            let mut attempt = 0;
            spawn_restarted("flaky", move || {
                started.send(Instant::now()).expect("the test listens");
                attempt += 1;
                assert!(attempt != 1, "the factory panics on purpose");
                async move {
                    match attempt {
                        11 => pending().await,
                        _ if attempt % 2 == 0 => {}
                        _ => panics().await,
                    }
                }
            });
            let mut before = starts.recv().await.expect("it starts");
            for pause_ms in [100, 200, 400, 800, 1_600, 3_200, 6_400, 10_000, 10_000, 10_000] {
                let at = starts.recv().await.expect("it starts again");
                assert_eq!(whole_ms(at - before), pause_ms);
                before = at;
            }
            let failing = Some(TaskFailure { task: "flaky", panicked: false, is_critical: false });
            let report = TaskReport { name: "flaky", failures: 10, failing };
            assert_eq!(supervisor.reports(), [report]);
            sleep(MINUTE).await;
            assert_eq!(supervisor.reports(), [TaskReport { failing: None, ..report }]);
            assert_eq!(supervisor.first_critical_failure(), None);
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_critical_task_must_not_return_and_the_first_failure_is_the_cause() {
        supervised(async |supervisor| {
            spawn_critical("first", async {});
            let failure = supervisor.critical_failure().await;
            assert_eq!(failure.to_string(), "the task first ended unexpectedly");
            spawn_critical("second", panics());
            sleep(2 * MINUTE).await;
            assert_eq!(supervisor.first_critical_failure(), Some(failure));
            let failing = supervisor.reports().into_iter().filter_map(|report| report.failing);
            assert_eq!(failing.map(|failure| failure.panicked).collect::<Vec<_>>(), [false, true]);
        })
        .await;
    }

    #[tokio::test]
    async fn a_critical_job_may_return_but_not_panic() {
        supervised(async |supervisor| {
            assert_eq!(spawn_critical_job("job", async { 7 }).await.expect("returns"), 7);
            assert_eq!(supervisor.first_critical_failure(), None);
            assert!(spawn_critical_job("job", panics()).await.expect_err("panics").is_panic());
            assert_eq!(supervisor.critical_failure().await.to_string(), "the task job panicked");
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn at_shutdown_tasks_may_return_and_none_is_restarted() {
        supervised(async |supervisor| {
            let pausing = spawn_restarted("pausing", || async {});
            settle().await;
            supervisor.expect_ends();
            let stopped = Instant::now();
            spawn_critical("critical", async {});
            spawn_restarted("restarted", || async {}).await.expect("ends");
            pausing.await.expect("ends");
            assert_eq!(stopped.elapsed(), Duration::ZERO);
            let failures = supervisor.reports().into_iter().map(|it| (it.name, it.failures));
            assert_eq!(failures.collect::<Vec<_>>(), [("pausing", 1), ("restarted", 0)]);
        })
        .await;
    }

    #[tokio::test]
    async fn a_thread_that_panics_is_restarted_or_is_a_critical_failure() {
        supervised(async |supervisor| {
            let (done, mut results) = mpsc::unbounded_channel();
            let mut attempt = 0;
            let run = move || {
                attempt += 1;
                assert!(attempt > 1, "on purpose");
                done.send(attempt).expect("the test listens");
            };
            spawn_restarted_thread("flaky", run).expect("starts");
            assert_eq!([results.recv().await, results.recv().await], [Some(2), None]);
            assert_eq!(supervisor.reports()[0].failures, 1);
            assert_eq!(supervisor.first_critical_failure(), None);
            spawn_critical_thread("disk", || panic!("on purpose")).expect("starts");
            assert_eq!(supervisor.critical_failure().await.task, "disk");
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn in_a_simulation_every_failure_fails_the_run() {
        let starts: [(fn(), &str); 4] = [
            (|| drop(spawn_restarted("task", panics)), "on purpose"),
            (|| spawn_critical("task", panics()), "on purpose"),
            (|| drop(spawn_restarted("task", || async {})), "the task task ended unexpectedly"),
            (|| spawn_critical("task", async {}), "the task task ended unexpectedly"),
        ];
        for (start, message) in starts {
            let clock = Arc::new(NodeClock::simulated(0, 1.0));
            Scope::simulated(1, Arc::clone(&clock)).run(async { start() }).await;
            settle().await;
            assert_eq!(clock.panicked().as_deref(), Some(message));
        }
    }
}
