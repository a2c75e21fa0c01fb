//! The record of the failures of a node's background tasks; `supervision` starts and restarts them.
//!
//! The node reports the failures, and ends when a critical task has failed. The message of a panic
//! is not kept, because it may quote a secret and health is public; the panic hook logs it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::{sync::watch, time::Instant};
use tracing::error;

/// The pause before a restart, which doubles with each failure in a row.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// A task has recovered this long after its last failure.
const RECOVERED_AFTER: Duration = Duration::from_secs(60);

/// The failures of the tasks of one node; clones share them.
#[derive(Debug, Clone, Default)]
pub struct TaskSupervisor(Arc<watch::Sender<SupervisorState>>);

#[derive(Debug, Default)]
struct SupervisorState {
    tasks: BTreeMap<&'static str, TaskFailureHistory>,
    /// The first failure of a critical task; later ones are usually its consequences.
    critical: Option<TaskFailure>,
    expects_ends: bool,
}

#[derive(Debug, Default)]
struct TaskFailureHistory {
    total: u64,
    in_a_row: u32,
    last: Option<(TaskFailure, Instant)>,
}

/// A task has panicked, or has returned while it was still needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the task {task} {}", if *panicked { "panicked" } else { "ended unexpectedly" })]
pub struct TaskFailure {
    /// The name of the task.
    pub task: &'static str,
    /// Whether it panicked.
    pub panicked: bool,
    /// Whether the node ends; otherwise the task is restarted.
    pub is_critical: bool,
}

/// The record of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TaskReport {
    /// Its name.
    pub name: &'static str,
    /// Its failures since the node started.
    pub failures: u64,
    /// The last one, until the task has gone a minute without another.
    pub failing: Option<TaskFailure>,
}

impl TaskSupervisor {
    /// The restarted tasks, and the critical ones that have failed, by name.
    #[must_use]
    pub fn reports(&self) -> Vec<TaskReport> {
        let state = self.0.borrow();
        let report = |(name, failures): (&&'static str, &TaskFailureHistory)| TaskReport {
            name,
            failures: failures.total,
            failing: failures.recent(),
        };
        state.tasks.iter().map(report).collect()
    }

    /// Waits until a critical task has failed.
    pub async fn critical_failure(&self) -> TaskFailure {
        self.wait_for(|state| state.critical).await
    }

    /// The first failure of a critical task so far.
    #[must_use]
    pub fn first_critical_failure(&self) -> Option<TaskFailure> {
        self.0.borrow().critical
    }

    /// Announces that the node shuts down: tasks may return from now on, and none is restarted.
    pub fn expect_ends(&self) {
        self.0.send_modify(|state| state.expects_ends = true);
    }

    /// Takes [`Self::expect_ends`] back, after all tasks have ended, for another run of the node.
    pub fn resume(&self) {
        self.0.send_modify(|state| state.expects_ends = false);
    }

    pub(crate) fn expects_ends(&self) -> bool {
        self.0.borrow().expects_ends
    }

    /// Waits for [`Self::expect_ends`].
    pub(crate) async fn shutdown(&self) {
        self.wait_for(|state| state.expects_ends.then_some(())).await;
    }

    async fn wait_for<T>(&self, find: impl Fn(&SupervisorState) -> Option<T>) -> T {
        let mut changes = self.0.subscribe();
        loop {
            if let Some(found) = find(&changes.borrow_and_update()) {
                return found;
            }
            changes.changed().await.expect("this supervisor has the sender");
        }
    }

    /// Makes a task appear in the reports before its first failure. Nobody is woken for that.
    pub(crate) fn register(&self, name: &'static str) {
        self.0.send_if_modified(|state| {
            state.tasks.entry(name).or_default();
            false
        });
    }

    /// Records and logs a failure; returns the pause before a restart.
    pub(crate) fn record(&self, failure: TaskFailure) -> Duration {
        let mut pause = PAUSE_MIN;
        self.0.send_modify(|state| {
            pause = state.tasks.entry(failure.task).or_default().add(failure);
            state.critical = state.critical.or(failure.is_critical.then_some(failure));
        });
        if failure.is_critical {
            error!(task = failure.task, "{failure}; the node cannot go on without it and ends");
        } else {
            error!(task = failure.task, pause_ms = pause.as_millis(), "{failure}; it is restarted");
        }
        pause
    }
}

impl TaskFailureHistory {
    fn recent(&self) -> Option<TaskFailure> {
        let (failure, at) = self.last?;
        (failure.is_critical || at.elapsed() < RECOVERED_AFTER).then_some(failure)
    }

    /// Counts a failure; returns the pause before a restart.
    fn add(&mut self, failure: TaskFailure) -> Duration {
        let before = if self.recent().is_some() { self.in_a_row } else { 0 };
        self.total += 1;
        self.in_a_row = before.saturating_add(1);
        self.last = Some((failure, Instant::now()));
        PAUSE_MIN.saturating_mul(2_u32.saturating_pow(before)).min(PAUSE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_pause_is_short_again_after_a_recovery() {
        let failure = TaskFailure { task: "flaky", panicked: true, is_critical: false };
        let mut failures = TaskFailureHistory::default();
        assert_eq!([(); 2].map(|()| failures.add(failure)), [PAUSE_MIN, 2 * PAUSE_MIN]);
        tokio::time::advance(RECOVERED_AFTER).await;
        assert_eq!(failures.add(failure), PAUSE_MIN);
    }
}
