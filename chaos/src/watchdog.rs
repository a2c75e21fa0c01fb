//! Ends the process if a run makes no progress, after printing the timeline.
//!
//! Busy loops that yield are detected by the limit on polls. The watchdog detects those within a
//! single poll, during which simulated time cannot advance, so that no simulated timeout helps. It
//! is the only part of a run that uses real time, and it has no influence on the run.

use std::{
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use crate::{output, record::SharedRunRecord};

/// The maximum real time of a step. Normal steps take far less than a millisecond.
const STEP_TIME_MAX: Duration = Duration::from_secs(60);

static STEPS: AtomicU64 = AtomicU64::new(0);
static CURRENT: Mutex<Option<(&'static str, u64, SharedRunRecord)>> = Mutex::new(None);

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

/// Reports the start of a run.
pub(crate) fn run_begins(scenario: &'static str, seed: u64, record: &SharedRunRecord) {
    let mut current = CURRENT.lock().unwrap_or_else(PoisonError::into_inner);
    *current = Some((scenario, seed, record.clone()));
}

/// Reports the end of a run.
pub(crate) fn run_ended() {
    *CURRENT.lock().unwrap_or_else(PoisonError::into_inner) = None;
}

fn watch() {
    let mut seen = None;
    loop {
        thread::sleep(STEP_TIME_MAX);
        let steps = STEPS.load(Ordering::Relaxed);
        let current = CURRENT.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((scenario, seed, record)) = &*current
            && seen == Some((*scenario, *seed, steps))
        {
            give_up(scenario, *seed, record);
        }
        seen = current.as_ref().map(|(scenario, seed, _record)| (*scenario, *seed, steps));
    }
}

fn give_up(scenario: &str, seed: u64, record: &SharedRunRecord) -> ! {
    if let Some(record) = record.try_lock() {
        output::print_error(&record.timeline);
    }
    output::print_error(format_args!(
        "FAILED no progress: a step of simulated time takes longer than {} s\n       \
         chaos replay --scenario {scenario} --seed {seed}",
        STEP_TIME_MAX.as_secs()
    ));
    std::process::exit(1);
}
