//! The snapshots of a running storage: the current one, and those that are being written.

use std::sync::Arc;

use mainstay_world::{Buggify, Disk};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::{identity::Identity, snapshot::SnapshotFile};

/// What the writers of snapshots share with the rest of storage.
pub(crate) struct SnapshotStore {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) identity: Identity,
    pub(crate) buggify: Buggify,
    /// A snapshot is synced whenever this many more bytes were written.
    pub(crate) sync_bytes: u64,
    /// Notified when a snapshot is finished, since segments may be removable then.
    pub(crate) on_finished: Arc<Notify>,
    pub(crate) state: Mutex<SnapshotState>,
}

/// The mutable part of a [`SnapshotStore`].
pub(crate) struct SnapshotState {
    /// The newest durable snapshot; only one that covers at least as much replaces it.
    pub(crate) current: Option<Arc<SnapshotFile>>,
    /// Above the numbers of all snapshots in the data directory.
    pub(crate) next_number: u64,
    /// The bytes of unfinished snapshots.
    pub(crate) unfinished_bytes: u64,
}

impl SnapshotStore {
    pub(crate) fn state(&self) -> MutexGuard<'_, SnapshotState> {
        self.state.lock()
    }
}
