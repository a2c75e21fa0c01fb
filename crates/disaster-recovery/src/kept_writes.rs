//! Lists the writes that a cluster has lost, from the directory of the member that kept them.

use std::{io, path::Path, sync::Arc};

use mainstay_kv::Envelope;
use mainstay_repair::recorded_loss;
use mainstay_replica::damage::LostWrites;
use mainstay_storage::{OfflineReadError, OfflineReader, ReadError};
use mainstay_world::{Disk, ReadOnlyDisk};

use crate::write_text::line;

/// The lost writes in the data directory of a stopped node, which is not changed.
#[derive(Debug)]
pub struct KeptWrites {
    /// What the node has reported.
    pub lost: LostWrites,
    /// Whether the first lost writes may have been purged from its log.
    pub is_incomplete: bool,
    reader: OfflineReader,
    next_index: u64,
}

/// Why the writes cannot be listed.
#[derive(Debug, thiserror::Error)]
pub enum KeptWritesError {
    /// The directory, or its file `repairs`, cannot be read.
    #[error("the directory cannot be read")]
    Directory(#[from] io::Error),
    /// Log, vote or snapshot cannot be used.
    #[error(transparent)]
    Files(#[from] OfflineReadError),
    /// An entry cannot be read.
    #[error(transparent)]
    Log(#[from] ReadError),
}

impl KeptWrites {
    /// Opens the directory; `None` if its node has reported no loss.
    ///
    /// # Errors
    /// [`KeptWritesError`].
    pub async fn open(path: &Path) -> Result<Option<Self>, KeptWritesError> {
        let disk: Arc<dyn Disk> =
            Arc::new(ReadOnlyDisk::start(path, "lost-writes", Arc::new(|_bytes| ()))?);
        let reader = OfflineReader::open(Arc::clone(&disk)).await?;
        let Some(lost) = recorded_loss(&disk).await? else { return Ok(None) };
        let shared = lost.shared_index.unwrap_or(0);
        let purged = reader.purged().map_or(0, |purged| purged.index);
        let next_index = shared.max(purged).saturating_add(1);
        Ok(Some(Self { lost, is_incomplete: shared < purged, reader, next_index }))
    }

    /// The next writes, oldest first and one line each; `None` at the end. The log has requests and
    /// no outcomes, so they include writes that were refused or never acknowledged.
    ///
    /// # Errors
    /// [`KeptWritesError::Log`].
    pub async fn next_lines(&mut self) -> Result<Option<Vec<String>>, KeptWritesError> {
        let entries = self.reader.entries(self.next_index).await?;
        let Some(last) = entries.last() else { return Ok(None) };
        self.next_index = last.index + 1;
        let envelopes = entries.iter().filter_map(|it| Envelope::from_bytes(&it.payload).ok());
        Ok(Some(envelopes.filter_map(|envelope| line(&envelope)).collect()))
    }
}
