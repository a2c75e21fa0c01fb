//! A simulated disk in memory, with the faults of real disks.
//!
//! The disk outlives the node's process: after a kill the page cache is intact, while a power loss
//! may drop, tear or reorder unsynced writes and directory changes. Scenarios inject other faults
//! through [`SimulatedDisk`]: flipped bits, failed calls, a full disk, failed, stalled or slow
//! syncs, and the loss of the whole disk.
//!
//! Reads and writes of the page cache take no simulated time. Syncs do, and later calls of the same
//! [`Disk`] wait for them, as on the single thread of the real disk.

mod directory;
mod faults;
mod file;
mod handle;
mod state;
#[cfg(test)]
mod tests;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mainstay_world::Disk;
use tokio::sync::Notify;

use crate::{rng::Dice, simulated::trace::Trace};

pub use self::faults::{Hardship, Rot};
pub use self::state::{DiskCounters, DiskImage};

use self::{handle::Lane, state::Platter};

/// The simulated disk of one node.
#[derive(Clone)]
pub struct SimulatedDisk {
    shared: Arc<Shared>,
}

struct Shared {
    platter: Mutex<Platter>,
    /// Notified when a stall ends.
    unstalled: Notify,
    trace: Trace,
    node: u32,
}

impl SimulatedDisk {
    /// Creates an empty data folder for `node`.
    #[must_use]
    pub fn new(seed: u64, node: u32, trace: Trace) -> Self {
        let platter = Platter::new(Dice::derive(seed, "disk", u64::from(node)));
        let platter = Mutex::new(platter);
        Self { shared: Arc::new(Shared { platter, unstalled: Notify::new(), trace, node }) }
    }

    /// Plants a bug: temporary errors are reported as permanent ones.
    pub fn let_errors_last(&self) {
        self.shared.platter().let_errors_last();
    }

    /// Returns the disk for a new process. Must be called within the runtime and scope of the
    /// process. After [`Self::kill`], calls of earlier processes fail.
    #[must_use]
    pub fn lane(&self) -> Arc<dyn Disk> {
        Arc::new(Lane::start(Arc::clone(&self.shared)))
    }

    /// Disconnects the process. Its writes stay readable.
    pub fn kill(&self) {
        self.shared.platter().kill();
    }

    /// Simulates a power loss: unsynced writes and directory changes may be lost.
    pub fn lose_power(&self) {
        let losses = self.shared.platter().lose_power();
        self.shared.trace.record("power-loss", self.shared.node, &losses, &[]);
    }

    /// Replaces the disk by an empty one.
    pub fn lose_everything(&self) {
        self.shared.platter().lose_everything();
        self.shared.trace.record("disk-lost", self.shared.node, &[], &[]);
    }

    /// What the disk holds now.
    #[must_use]
    pub fn image(&self) -> DiskImage {
        self.shared.platter().image()
    }

    /// Replaces what the disk holds, and disconnects the process.
    pub fn put_back(&self, image: &DiskImage) {
        self.shared.platter().put_back(image.clone());
    }

    /// Flips a bit of synced data; `None` if there is none.
    pub fn rot(&self) -> Option<Rot> {
        let rot = self.shared.platter().rot()?;
        self.shared.trace.record("rot", self.shared.node, &[rot.offset], rot.file.as_bytes());
        Some(rot)
    }

    /// Changes the behaviour of the disk.
    pub fn set(&self, change: impl FnOnce(&mut Hardship)) {
        let mut platter = self.shared.platter();
        change(platter.hardship_mut());
        if !platter.hardship().stalled {
            self.shared.unstalled.notify_waiters();
        }
    }

    /// The counters of the disk.
    #[must_use]
    pub fn counters(&self) -> DiskCounters {
        self.shared.platter().counters()
    }
}

impl Shared {
    fn platter(&self) -> MutexGuard<'_, Platter> {
        self.platter.lock().unwrap_or_else(PoisonError::into_inner)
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
