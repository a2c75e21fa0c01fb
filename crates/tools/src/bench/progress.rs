//! Shows the progress of a measurement.

use indicatif::{ProgressBar, ProgressStyle};

/// A progress bar on standard error; hidden if standard error is not a terminal.
pub(crate) fn progress_bar(len: u64, template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).expect("the template is a constant");
    ProgressBar::new(len).with_style(style.progress_chars("=> "))
}
