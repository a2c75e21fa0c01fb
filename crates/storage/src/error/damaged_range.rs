//! The place of damage in a data directory.

use std::{fmt, ops::Range};

use crate::entry::LogPosition;

/// Bytes of a file that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DamagedRange {
    /// The file's name.
    pub file: String,
    /// The bytes; `None` if the file is missing.
    pub bytes: Option<Range<u64>>,
    /// In the log: its end according to the sound frames before.
    pub after: Option<LogPosition>,
}

impl fmt::Display for DamagedRange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.bytes {
            Some(Range { start, end }) => {
                write!(formatter, "{} is damaged from byte {start} to {end}", self.file)?;
            }
            None => write!(formatter, "{} is missing", self.file)?,
        }
        self.after.map_or(Ok(()), |after| write!(formatter, ", after {after}"))
    }
}
