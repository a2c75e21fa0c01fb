//! Ends the process if a run makes no progress, after printing the timeline.
//!
//! Busy loops that yield are detected by the limit on polls. The watchdog detects those within a
//! single poll, during which simulated time cannot advance, so that no simulated timeout helps. It
//! is the only part of a run that uses real time, and it has no influence on the run.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::Duration,
};

use parking_lot::Mutex;

use crate::{output, record::SharedRunRecord};

/// The maximum real time of a step. Normal steps take far less than a millisecond.
const STEP_TIME_MAX: Duration = Duration::from_secs(60);

static STEPS: AtomicU64 = AtomicU64::new(0);
static CURRENT: Mutex<Option<(String, SharedRunRecord)>> = Mutex::new(None);

/// Starts the watchdog for all runs of this process.
///
/// # Errors
/// If the thread cannot be started.
pub fn start() -> std::io::Result<()> {
    thread::Builder::new().name("watchdog".to_owned()).spawn(watch)?;
    Ok(())
}

/// Reports the end of a simulation step.
pub(crate) fn step_ended() {
    STEPS.fetch_add(1, Ordering::Relaxed);
}

/// Reports the start of the run that the command `replay` repeats.
pub(crate) fn run_begins(replay: String, record: &SharedRunRecord) {
    let mut current = CURRENT.lock();
    *current = Some((replay, record.clone()));
}

/// Reports the end of a run.
pub(crate) fn run_ended() {
    *CURRENT.lock() = None;
}

fn watch() {
    let mut seen = None;
    loop {
        thread::sleep(STEP_TIME_MAX);
        let steps = STEPS.load(Ordering::Relaxed);
        let current = CURRENT.lock();
        if let Some((replay, record)) = &*current
            && seen == Some(steps)
        {
            give_up(replay, record);
        }
        seen = current.as_ref().map(|_run| steps);
    }
}

fn give_up(replay: &str, record: &SharedRunRecord) -> ! {
    if let Some(record) = record.try_lock() {
        output::print_error(&record.timeline);
    }
    output::print_error(format_args!(
        "FAILED no progress: a step of simulated time takes longer than {} s\n       {replay}",
        STEP_TIME_MAX.as_secs()
    ));
    std::process::exit(1);
}
