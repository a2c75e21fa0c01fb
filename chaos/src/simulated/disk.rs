//! A simulated disk in memory, with the faults of real disks.
//!
//! The disk outlives the node's process: after a kill the page cache is intact, while a power loss
//! may drop, tear or reorder unsynced writes and directory changes. Scenarios inject other faults
//! through [`SimulatedDisk`]: [`DiskDamage`], [`FileDamage`], failed calls, a full disk, failed,
//! stalled or slow syncs, and the loss of the whole disk.
//!
//! Reads and writes of the page cache take no simulated time. Syncs do, and later calls of the same
//! [`Disk`] wait for them, as on the single thread of the real disk.

mod damage;
mod directory;
mod faults;
mod file;
mod handle;
mod state;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use mainstay_world::{Disk, Rng};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::simulated::trace::Trace;

pub use self::damage::{DiskDamage, FileDamage, FilePlace};
pub use self::faults::DiskFaults;
pub use self::state::{DiskCounters, DiskImage};

use self::{handle::DiskHandle, state::DiskState};

/// The simulated disk of one node.
#[derive(Clone)]
pub struct SimulatedDisk {
    shared: Arc<SharedDisk>,
}

struct SharedDisk {
    disk_state: Mutex<DiskState>,
    /// Notified when a stall ends.
    unstalled: Notify,
    trace: Trace,
    node: u32,
}

impl SimulatedDisk {
    /// Creates an empty data directory for `node`.
    #[must_use]
    pub fn new(seed: u64, node: u32, trace: Trace) -> Self {
        let disk_state = DiskState::new(Rng::derive(seed, "disk", u64::from(node)));
        let disk_state = Mutex::new(disk_state);
        Self { shared: Arc::new(SharedDisk { disk_state, unstalled: Notify::new(), trace, node }) }
    }

    /// Plants a bug: temporary errors are reported as permanent ones.
    pub fn make_errors_permanent(&self) {
        self.shared.disk_state.lock().make_errors_permanent();
    }

    /// Returns the disk for a new process. Must be called within the runtime and scope of the
    /// process. After [`Self::kill`], calls of earlier processes fail.
    #[must_use]
    pub fn handle(&self) -> Arc<dyn Disk> {
        Arc::new(DiskHandle::start(Arc::clone(&self.shared)))
    }

    /// Disconnects the process. Its writes stay readable.
    pub fn kill(&self) {
        self.shared.disk_state.lock().kill();
    }

    /// Simulates a power loss: unsynced writes and directory changes may be lost.
    pub fn lose_power(&self) {
        let losses = self.shared.disk_state.lock().lose_power();
        self.shared.trace.record("power-loss", self.shared.node, &losses, &[]);
    }

    /// Replaces the disk by an empty one.
    pub fn lose_everything(&self) {
        self.shared.disk_state.lock().lose_everything();
        self.shared.trace.record("disk-lost", self.shared.node, &[], &[]);
    }

    /// What the disk holds now.
    #[must_use]
    pub fn image(&self) -> DiskImage {
        self.shared.disk_state.lock().image()
    }

    /// Replaces what the disk holds, and disconnects the process.
    pub fn put_back(&self, image: &DiskImage) {
        self.shared.disk_state.lock().put_back(image.clone());
    }

    /// Flips a bit of synced data; `None` if there is none.
    pub fn flip_bit(&self) -> Option<FilePlace> {
        let flipped = self.shared.disk_state.lock().flip_bit()?;
        self.shared.trace.record(
            "rot",
            self.shared.node,
            &[flipped.offset],
            flipped.file.as_bytes(),
        );
        Some(flipped)
    }

    /// A random synced byte that is not zero, in a file whose name begins with `prefix`.
    #[must_use]
    pub fn random_place(&self, prefix: &str) -> Option<FilePlace> {
        self.shared.disk_state.lock().random_place(prefix)
    }

    /// Damages the byte at `place`, or its sector.
    pub fn damage(&self, damage: DiskDamage, place: &FilePlace) {
        self.shared.disk_state.lock().damage(damage, place);
        let numbers = [damage as u64, place.offset];
        self.shared.trace.record("damage", self.shared.node, &numbers, place.file.as_bytes());
    }

    /// Overwrites a file behind the back of the process, or deletes it if there is no `content`.
    pub fn replace(&self, name: &str, content: Option<&[u8]>) {
        self.shared.disk_state.lock().replace(name, content);
        let len = content.map_or(u64::MAX, |content| content.len() as u64);
        self.shared.trace.record("replace", self.shared.node, &[len], name.as_bytes());
    }

    /// The names and the synced content of the files whose names begin with `prefix`.
    #[must_use]
    pub fn synced_files(&self, prefix: &str) -> Vec<(String, Bytes)> {
        self.shared.disk_state.lock().synced_files(prefix)
    }

    /// Changes the behaviour of the disk.
    pub fn set(&self, change: impl FnOnce(&mut DiskFaults)) {
        let mut disk_state = self.shared.disk_state.lock();
        change(disk_state.faults_mut());
        if !disk_state.faults().stalled {
            self.shared.unstalled.notify_waiters();
        }
    }

    /// The bytes that its files take.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.shared.disk_state.lock().used_bytes()
    }

    /// The counters of the disk.
    #[must_use]
    pub fn counters(&self) -> DiskCounters {
        self.shared.disk_state.lock().counters()
    }
}

impl std::fmt::Debug for SimulatedDisk {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("SimulatedDisk")
            .field("node", &self.shared.node)
            .finish_non_exhaustive()
    }
}
