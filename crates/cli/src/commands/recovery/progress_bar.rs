//! Shows the progress of the commands that read or write whole data directories and archives.

use indicatif::{ProgressBar, ProgressStyle};
use mainstay_disaster_recovery::ProgressReporter;
use parking_lot::Mutex;

/// A progress bar on standard error, reused for one task after the other.
#[derive(Default)]
pub(crate) struct RecoveryProgressBar(Mutex<Option<ProgressBar>>);

impl RecoveryProgressBar {
    fn show(&self, template: &'static str, what: String, len: u64) {
        let style = ProgressStyle::with_template(template).expect("the template is a constant");
        *self.0.lock() = Some(ProgressBar::new(len).with_style(style).with_message(what));
    }
}

impl ProgressReporter for RecoveryProgressBar {
    fn begin(&self, what: String, bytes: u64) {
        self.show("{msg} [{bar:40}] {bytes} of {total_bytes}", what, bytes);
    }

    fn begin_steps(&self, what: String, steps: u64) {
        self.show("{msg} [{bar:40}] {pos} of {len}, {eta} left", what, steps);
    }

    fn advance(&self, bytes: u64) {
        if let Some(bar) = &*self.0.lock() {
            bar.inc(bytes);
        }
    }

    fn end(&self) {
        if let Some(bar) = self.0.lock().take() {
            bar.finish_and_clear();
        }
    }
}
