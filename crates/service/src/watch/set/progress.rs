//! The times at which the watches of a set report their progress, on one timer.

use std::{collections::BTreeSet, pin::Pin, task::Context, time::Duration};

use mainstay_world::{Instant, whole_ms};
use tokio::time::Sleep;

/// When one watch reports its progress.
#[derive(Debug, Clone, Copy)]
pub(super) struct ProgressSchedule {
    /// Its key in [`ProgressTimer::due`].
    due_ms: u64,
    /// 0 for never.
    interval_ms: u32,
    /// Whether it reports as soon as it has returned all changes.
    pub(super) is_due: bool,
}

impl ProgressSchedule {
    pub(super) fn new(interval: Option<Duration>) -> Self {
        let in_ms = |interval| u32::try_from(whole_ms(interval).max(1)).unwrap_or(u32::MAX);
        Self { due_ms: 0, interval_ms: interval.map_or(0, in_ms), is_due: false }
    }

    pub(super) const fn is_wanted(&self) -> bool {
        self.interval_ms > 0
    }
}

/// The timer of a set. Its times are milliseconds since `origin`.
#[derive(Debug)]
pub(super) struct ProgressTimer {
    origin: Instant,
    /// Times and watches, the earliest first.
    due: BTreeSet<(u64, i64)>,
    /// A time that is known to have passed.
    passed_ms: u64,
    sleep: Option<(u64, Pin<Box<Sleep>>)>,
}

impl ProgressTimer {
    pub(super) fn new() -> Self {
        Self { origin: Instant::now(), due: BTreeSet::new(), passed_ms: 0, sleep: None }
    }

    /// Starts the next interval of a watch that has none running.
    pub(super) fn start(&mut self, id: i64, schedule: &mut ProgressSchedule) {
        if schedule.is_wanted() {
            schedule.due_ms = whole_ms(self.origin.elapsed()) + u64::from(schedule.interval_ms);
            schedule.is_due = false;
            self.due.insert((schedule.due_ms, id));
        }
    }

    pub(super) fn stop(&mut self, id: i64, schedule: &ProgressSchedule) {
        self.due.remove(&(schedule.due_ms, id));
    }

    /// A watch whose interval has ended; if there is none, the task is woken for the next.
    pub(super) fn poll_due(&mut self, context: &mut Context<'_>) -> Option<i64> {
        let &(due_ms, id) = self.due.first()?;
        if due_ms > self.passed_ms {
            self.sleep.take_if(|(until_ms, _sleep)| *until_ms != due_ms);
            let until = self.origin + Duration::from_millis(due_ms);
            let sleep = || (due_ms, Box::pin(mainstay_world::sleep_until(until)));
            if self.sleep.get_or_insert_with(sleep).1.as_mut().poll(context).is_pending() {
                return None;
            }
            self.passed_ms = due_ms.max(whole_ms(self.origin.elapsed()));
        }
        self.due.pop_first();
        Some(id)
    }
}
