//! Reading applied entries from the log, for the archive.
//!
//! An entry that is not committed can still disappear, and must not get into an archive. Applied
//! entries are committed, so this is what readers get, on every node.

use std::ops::Range;

use bytes::Bytes;
use mainstay_peer::entry::is_envelope;
use mainstay_storage::{LogEntry, LogPosition, ReadError};
use mainstay_world::{BoxFuture, planted};

use crate::node::Consensus;

/// Why applied entries cannot be returned.
#[derive(Debug, thiserror::Error)]
pub enum AppliedLogError {
    /// The log begins later: the entries were purged, or a snapshot replaced them.
    #[error("the log begins after {purged}")]
    Purged {
        /// The last entry that is gone.
        purged: LogPosition,
    },
    /// The log cannot be read.
    #[error("the log cannot be read")]
    Read(#[source] ReadError),
    /// The node is in no cluster yet.
    #[error("this node is not in a cluster yet")]
    NotReady,
}

impl Consensus {
    /// The applied entries in `range`, up to about `bytes_max`, but at least one if the first is
    /// applied. The payload is the envelope; it is empty for entries of Raft's own.
    ///
    /// # Errors
    /// [`AppliedLogError`].
    pub fn applied_entries(
        &self,
        range: Range<u64>,
        bytes_max: usize,
    ) -> BoxFuture<'_, Result<Vec<LogEntry>, AppliedLogError>> {
        Box::pin(async move {
            let running = self.core.running().ok_or(AppliedLogError::NotReady)?;
            let applied = *running.store.applied_index().borrow();
            let mut end = range.end.min(applied + 1);
            planted!(self.core.world().buggify, ArchiveUncommitted, end = u64::MAX);
            if range.start >= end {
                return Ok(Vec::new());
            }
            match running.storage.try_read(range.start..end, bytes_max).await {
                Ok(entries) => Ok(entries.into_iter().map(without_membership).collect()),
                Err(ReadError::Purged { purged, .. }) => Err(AppliedLogError::Purged { purged }),
                Err(error) => {
                    running.store.damage().report_read(&error);
                    Err(AppliedLogError::Read(error))
                }
            }
        })
    }
}

/// Strips a membership entry's payload: members are meaningless outside their cluster, and their
/// addresses must not leak.
fn without_membership(entry: LogEntry) -> LogEntry {
    if is_envelope(&entry) { entry } else { LogEntry { payload: Bytes::new(), ..entry } }
}
