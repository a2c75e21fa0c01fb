//! Captures the panics of simulated nodes for the report instead of printing them.
//!
//! A panic of a node also drops its simulated host, which may cause a second panic during unwinding
//! and abort the process. In that case both messages are printed.

use parking_lot::Mutex;

use crate::output;

static FIRST: Mutex<Option<String>> = Mutex::new(None);

/// Captures panics from now on. [`take`] returns the first message.
pub fn keep() {
    std::panic::set_hook(Box::new(|panic| {
        let text = panic.to_string().replace('\n', " ");
        let mut first = FIRST.lock();
        // The standard library's messages for a panic during unwinding; there is no stable API to
        // detect one.
        if text.contains("panic in a destructor") || text.contains("cannot unwind") {
            output::print_error(first.as_deref().unwrap_or_default());
            output::print_error(&text);
        }
        first.get_or_insert(text);
    }));
}

/// The message and location of the first panic since the last call.
#[must_use]
pub fn take() -> Option<String> {
    FIRST.lock().take()
}
