//! Lets a running storage do without a damaged file. The caller keeps the evidence.

use std::sync::Arc;

use crate::{
    error::failure::StorageFailure,
    snapshot::SnapshotFile,
    storage::Storage,
    wal::{
        segment::segment_id,
        write_queue::{QueuedWalWrite, ReplacedFile},
    },
};

/// Keeps the file of a snapshot from being removed, even if a newer one replaces it.
pub struct SnapshotPin(Arc<SnapshotFile>);

impl SnapshotPin {
    /// The name of the file.
    #[must_use]
    pub fn file_name(&self) -> &str {
        &self.0.info.file_name
    }
}

impl Storage {
    /// Pins the newest snapshot without reading it.
    #[must_use]
    pub fn pin_snapshot(&self) -> Option<SnapshotPin> {
        self.shared().snapshots.state().current.clone().map(SnapshotPin)
    }

    /// The index up to which the log must be purged for the segment `file` to be removed, as of
    /// now; `None` if it is no segment of the log.
    #[must_use]
    pub fn segment_end(&self, file: &str) -> Option<u64> {
        let id = segment_id(file)?;
        let state = self.shared().state();
        state.segments.iter().find(|segment| segment.id == id)?;
        // Only a log that has been purged at all gives up a segment.
        Some(state.frames.last_index_upto(id).unwrap_or(0).max(1))
    }

    /// Continues the log in a new segment if `file` is the one that is being written.
    ///
    /// # Errors
    /// [`StorageFailure`].
    pub async fn seal_segment(&self, file: &str) -> Result<(), StorageFailure> {
        let Some(id) = segment_id(file) else { return Ok(()) };
        self.drop_missing_spare().await;
        self.replace(ReplacedFile::Segment(id)).await
    }

    /// Writes the vote to a new file, and removes the present one.
    ///
    /// # Errors
    /// [`StorageFailure`]; unless [`Self::failure`] has it, too, the present file stays in use.
    pub async fn rewrite_vote(&self) -> Result<(), StorageFailure> {
        self.replace(ReplacedFile::Vote).await
    }

    async fn replace(&self, file: ReplacedFile) -> Result<(), StorageFailure> {
        self.submit_and_wait(|_state, done| vec![QueuedWalWrite::Replace(file, done)]).await
    }
}
