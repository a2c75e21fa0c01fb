//! Output to standard output and standard error.
//!
//! `println!` panics if the reader has closed the pipe, as in `chaos list | head`. These functions
//! ignore errors instead, because the exit code matters, too.

use std::{
    fmt::Display,
    io::{self, Write},
};

/// Writes a line to standard output.
pub fn print_line(line: impl Display) {
    let _ = writeln!(io::stdout().lock(), "{line}");
}

/// Writes a line to standard error.
pub fn print_error(line: impl Display) {
    let _ = writeln!(io::stderr().lock(), "{line}");
}

/// The name under which people call this program; the packages have two.
pub(crate) fn program_name() -> &'static str {
    const PACKAGED: &str = "mainstay-chaos";
    let path = std::path::PathBuf::from(std::env::args_os().next().unwrap_or_default());
    if path.ends_with(PACKAGED) { PACKAGED } else { "chaos" }
}
