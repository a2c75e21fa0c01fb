//! The archive, as a source of log entries that a node has lost.

use std::fmt;

use mainstay_storage::{LogEntry, LogPosition};
use mainstay_world::BoxFuture;

/// The committed entries in an archive.
pub trait ArchivedLog: fmt::Debug + Send + Sync {
    /// Entries from the log of this cluster that include the one at `index`; `None` if the archive
    /// has no sound copy of it.
    ///
    /// # Errors
    /// Why the archive cannot be asked now.
    fn entries_around(
        &self,
        cluster_id: u64,
        index: u64,
    ) -> BoxFuture<'_, std::io::Result<Option<ArchivedEntries>>>;
}

/// Consecutive committed entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchivedEntries {
    /// The position before the first.
    pub before: LogPosition,
    /// The entries. Memberships have an empty payload, like the blank entry that begins a term.
    pub entries: Vec<LogEntry>,
}
