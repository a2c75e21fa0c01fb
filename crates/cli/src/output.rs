//! What commands print: the output formats, tables, error reports, and the standard streams.

pub(crate) mod confirmation;
pub(crate) mod error_report;
pub(crate) mod format;
pub(crate) mod stdio;
pub(crate) mod table;

use std::io::{self, IsTerminal as _};

use clap::ValueEnum;

/// The output format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// Plain text, one item per line, for scripts.
    #[default]
    Simple,
    /// A table with a header, for people.
    Table,
    /// JSON as the HTTP API writes it: bytes in base64, 64-bit numbers as strings.
    Json,
}

impl Output {
    /// Whether a command leaves out its details: in a table on a terminal, unless it is asked for them.
    pub(crate) fn is_brief(self, is_verbose: bool) -> bool {
        self == Self::Table && !is_verbose && io::stdout().is_terminal()
    }
}
