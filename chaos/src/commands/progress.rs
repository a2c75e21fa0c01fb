//! Shows the progress of a long command on standard error: as a bar on a terminal, and otherwise as an
//! occasional line, so that a CI job does not look stuck.

use std::{
    io,
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use indicatif::{ProgressBar, ProgressState, ProgressStyle};

use crate::output;

const REDRAW_INTERVAL: Duration = Duration::from_millis(200);

/// The time before the first line. It doubles with each line, up to the second value.
const LINE_INTERVAL_MIN: Duration = Duration::from_secs(5);
const LINE_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// Shows the progress until it is dropped.
pub(super) struct Progress {
    bar: ProgressBar,
    /// Dropping it ends the thread that prints lines.
    _keeps_printing: mpsc::Sender<()>,
}

impl Progress {
    /// `runs` is the number of runs, if that is known.
    pub(super) fn start(runs: Option<u64>) -> io::Result<Self> {
        let (bar, template) = match runs {
            Some(runs) => (ProgressBar::new(runs), "{bar:30} {pos}/{len} runs{left}; {msg}"),
            None => (ProgressBar::new_spinner(), "{spinner} {pos} runs in {elapsed}; {msg}"),
        };
        let left = |state: &ProgressState, out: &mut dyn std::fmt::Write| {
            // There is no estimate before the first run has ended.
            if state.pos() > 0 {
                let _never_fails = write!(out, ", {} s left", state.eta().as_secs());
            }
        };
        let style = ProgressStyle::with_template(template).map_err(io::Error::other)?;
        let bar = bar.with_style(style.with_key("left", left));
        let (keeps_printing, dropped) = mpsc::channel();
        if bar.is_hidden() {
            let bar = bar.clone();
            thread::Builder::new().spawn(move || print_lines(&bar, &dropped))?;
        } else {
            bar.enable_steady_tick(REDRAW_INTERVAL);
        }
        Ok(Self { bar, _keeps_printing: keeps_printing })
    }

    pub(super) fn set_activity(&self, activity: String) {
        self.bar.set_message(activity);
    }

    pub(super) fn add_runs(&self, runs: u64) {
        self.bar.inc(runs);
    }

    pub(super) fn runs(&self) -> u64 {
        self.bar.position()
    }

    /// Writes a line to standard output, above the bar.
    pub(super) fn print_line(&self, line: &str) {
        self.bar.suspend(|| output::print_line(line));
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

fn print_lines(bar: &ProgressBar, dropped: &mpsc::Receiver<()>) {
    let mut interval = LINE_INTERVAL_MIN;
    while dropped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
        let of_all = bar.length().map(|runs| format!(" of {runs}")).unwrap_or_default();
        let (done, seconds) = (bar.position(), bar.elapsed().as_secs());
        output::print_error(format_args!(
            "progress: {done}{of_all} runs after {seconds} s; {}",
            bar.message()
        ));
        interval = LINE_INTERVAL_MAX.min(2 * interval);
    }
}
