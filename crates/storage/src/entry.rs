//! Log entries and log positions.
//!
//! Index and term have their meaning from the Raft paper (Ongaro and Ousterhout 2014, section 5.3):
//! two logs that contain an entry with the same index and term are identical up to it. This crate
//! does not interpret the payload.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// One entry of the log. Cheap to clone: the payload is shared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEntry {
    /// Log index; consecutive.
    pub index: u64,
    /// The term of the leader that created the entry.
    pub term: u64,
    /// The bytes passed in by the layers above.
    pub payload: Bytes,
}

/// A log position: index and term of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[display("index {index} of term {term}")]
pub struct LogPosition {
    /// Log index.
    pub index: u64,
    /// The term of the entry at this index.
    pub term: u64,
}

impl LogEntry {
    /// The position of the entry.
    #[must_use]
    pub const fn position(&self) -> LogPosition {
        LogPosition { index: self.index, term: self.term }
    }
}
