//! The start of a node whose log or snapshot is damaged: it gets what it has lost from its peers or
//! the archive before Raft runs (Alagappan et al., "Protocol-Aware Recovery for Consensus-Based
//! Storage", 2018).
//!
//! Until then it casts no vote and acknowledges nothing, but it serves its sound entries, because
//! all nodes may be in this phase at once.
//!
//! ```text
//! proof      at which positions the repaired log may end, and why that is safe
//! log_repair finds the entries that lead to such an end, or a snapshot in their place
//! contacts   the calls to peers, and where their addresses come from
//! serve      the responses to such calls
//! loss       the report when an entry has no sound copy
//! torn_tail  the short question to peers after what looks like a torn write
//! ```

pub(crate) mod contacts;
pub(crate) mod log_repair;
mod loss;
mod proof;
pub(crate) mod serve;
pub(crate) mod torn_tail;

use std::{fmt, sync::Arc};

use mainstay_storage::{LogEntry, LogPosition};
use mainstay_world::BoxFuture;
use tokio::sync::watch;

/// What a start on damaged files needs from the layers above.
#[derive(Debug, Clone, Default)]
pub struct StartupRepairOptions {
    /// The archive, if the node has one.
    pub archive: Option<Arc<dyn ArchivedLog>>,
    /// Gets a sentence about what such a start waits for, and `None` when it has ended.
    pub waiting: watch::Sender<Option<String>>,
}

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
