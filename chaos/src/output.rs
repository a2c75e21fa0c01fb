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
