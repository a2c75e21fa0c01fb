//! Checks the data directory of a stopped node completely, without changing it.
//!
//! It reads and verifies every frame of the log and every chunk of the snapshot, and applies every
//! entry. This includes everything that a node does at its start, and verifies more data than a
//! start does.

use std::{path::Path, sync::Arc};

use mainstay_consensus::OfflineState;
use mainstay_storage::LogPosition;
use mainstay_world::DataDirLock;

use crate::{
    ProgressReporter,
    offline::{
        quorum_loss::{DirectoryReport, RecoveryError, finding_of, open_directory},
        readable_bytes,
    },
};

/// The result of the check of a valid data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OfflineCheck {
    /// The node of the directory, and the end of its log.
    pub directory: DirectoryReport,
    /// The cluster id.
    pub cluster_id: u64,
    /// The cluster's epoch.
    pub epoch: u64,
    /// The number of members in the cluster.
    pub members: usize,
    /// The length of the log in bytes.
    pub log_bytes: u64,
    /// The last entry that the snapshot covers.
    pub snapshot: Option<LogPosition>,
    /// The length of the snapshot in bytes; `None` if there is no snapshot.
    pub snapshot_bytes: Option<u64>,
    /// The number and the bytes of the value files that it refers to.
    pub value_files: (usize, u64),
    /// The number of entries after the snapshot.
    pub entries: u64,
    /// The number of keys in the store after the last entry.
    pub keys: u64,
    /// The store's revision after the last entry.
    pub revision: u64,
}

impl OfflineCheck {
    /// Reads and checks the whole directory.
    ///
    /// # Errors
    /// [`RecoveryError`] names the damaged file and the offset.
    pub async fn of(
        path: &Path,
        progress: &Arc<dyn ProgressReporter>,
    ) -> Result<Self, RecoveryError> {
        let _lock = DataDirLock::take_existing(path)?;
        progress.begin(format!("checking the log of {}", path.display()), readable_bytes(path));
        let reading = open_directory(path, progress).await?;
        progress.begin(format!("applying {}", path.display()), readable_bytes(path));
        let survivor = async {
            let survivor = OfflineState::of(&reading).await?;
            survivor.verify_values().await.map(|()| survivor)
        };
        let survivor = survivor.await;
        progress.end();
        let survivor = survivor
            .map_err(|source| RecoveryError::Unusable { path: path.to_path_buf(), source })?;
        let snapshot = reading.snapshot();
        Ok(Self {
            directory: finding_of(path, &reading),
            cluster_id: reading.directory().cluster_id,
            epoch: reading.directory().epoch,
            members: survivor.members.len(),
            log_bytes: reading.log_bytes(),
            snapshot: snapshot.and_then(|snapshot| snapshot.last),
            snapshot_bytes: snapshot.map(|snapshot| snapshot.bytes),
            value_files: reading.value_files(),
            entries: survivor.entries,
            keys: survivor.store.key_count(),
            revision: survivor.store.revision(),
        })
    }

    /// The id of the directory's node, and its state after the last entry. The caller holds the
    /// lock; cold values are verified when they are read.
    ///
    /// # Errors
    /// As [`Self::of`].
    pub async fn read_state(
        path: &Path,
        progress: &Arc<dyn ProgressReporter>,
    ) -> Result<(u64, OfflineState), RecoveryError> {
        progress.begin(format!("checking the log of {}", path.display()), readable_bytes(path));
        let reading = open_directory(path, progress).await?;
        let state = OfflineState::of(&reading).await;
        let state =
            state.map_err(|source| RecoveryError::Unusable { path: path.to_path_buf(), source })?;
        Ok((reading.directory().node_id, state))
    }
}
