//! What commands print: the output formats, tables, error reports, and the standard streams.

pub(crate) mod error_report;
pub(crate) mod format;
pub(crate) mod stdio;
pub(crate) mod table;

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
