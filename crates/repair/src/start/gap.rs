//! The entries of which no copy was found.

use std::fmt;

/// The first entries of a log of which no copy was found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Gap {
    pub(super) first: u64,
    /// `None` if it is not known where the log ended.
    pub(super) last: Option<u64>,
}

impl fmt::Display for Gap {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let first = self.first;
        match self.last {
            Some(last) if last == first => write!(formatter, "the log entry {first}"),
            Some(last) => write!(formatter, "the log entries {first} to {last}"),
            None => write!(formatter, "the end of the log, from index {first} on"),
        }
    }
}
