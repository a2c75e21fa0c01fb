//! The id of a log entry as it is sent and stored, and the order of logs.

use mainstay_storage::LogPosition;
use serde::{Deserialize, Serialize};

/// The id of a log entry. The order is that of Raft: by how up to date a log is that ends there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogId {
    /// The term of the leader that wrote it.
    pub term: u64,
    /// Its place in the log.
    pub index: u64,
}

impl From<LogPosition> for LogId {
    fn from(LogPosition { term, index }: LogPosition) -> Self {
        Self { term, index }
    }
}

impl From<LogId> for LogPosition {
    fn from(LogId { term, index }: LogId) -> Self {
        Self { term, index }
    }
}

/// The end of a log, for comparison: the log with the higher one is at least as complete.
#[must_use]
pub fn log_order_key(last: Option<LogPosition>) -> (u64, u64) {
    last.map_or((0, 0), |last| (last.term, last.index))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_are_compared_by_last_term_first() {
        let at = |index, term| Some(LogPosition { index, term });
        assert!(log_order_key(at(3, 5)) > log_order_key(at(900, 4)));
        assert!(log_order_key(at(4, 5)) > log_order_key(at(3, 5)));
        assert!(log_order_key(at(1, 1)) > log_order_key(None));
    }
}
