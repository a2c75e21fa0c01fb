//! Where a new snapshot and its values go: an open storage, or a directory that is being repaired.

use std::{fmt, io, sync::Arc};

use bytes::Bytes;

use crate::{
    entry::LogPosition,
    options::ValueOptions,
    snapshot::{format::SnapshotFormat, store::SnapshotStore, writer::SnapshotWriter},
    values::ValueFiles,
};

/// The directory that a snapshot is written to.
pub struct SnapshotTarget {
    pub(crate) snapshots: Arc<SnapshotStore>,
    /// A frame of the log that is known to be synced.
    pub(crate) synced_frame: u64,
    /// The value files that the snapshot may refer to.
    pub value_files: ValueFiles,
    /// The options for values.
    pub value_options: ValueOptions,
}

impl SnapshotTarget {
    /// Begins a snapshot of the state after `last`, in `format`. `meta` is returned in
    /// [`SnapshotInfo`](crate::SnapshotInfo).
    ///
    /// # Errors
    /// The error of the disk; the previous snapshot stays current.
    ///
    /// # Panics
    /// If `meta` is larger than [`crate::SNAPSHOT_META_BYTES_MAX`].
    pub async fn begin(
        &self,
        last: Option<LogPosition>,
        meta: Bytes,
        format: SnapshotFormat,
    ) -> io::Result<SnapshotWriter> {
        let snapshots = Arc::clone(&self.snapshots);
        SnapshotWriter::begin(snapshots, last, meta, self.synced_frame, format).await
    }
}

impl fmt::Debug for SnapshotTarget {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("SnapshotTarget").finish_non_exhaustive()
    }
}
