//! How much of the log is kept because the archive does not have it yet.
//!
//! Every node keeps it, since any of them may have to go on archiving as the next leader. What is
//! kept is bounded in bytes: a long outage of the archive must not fill the disks. Entries that are
//! purged in spite of it are missing in the archive, which then needs a new base.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

/// What the archive needs of a node's log. Clones share the same value; the default needs nothing.
#[derive(Debug, Clone, Default)]
pub struct ArchiveFloor(Arc<ArchiveFloorState>);

#[derive(Debug, Default)]
struct ArchiveFloorState {
    bytes_max: u64,
    /// The last entry that is known to be in the archive.
    archived: AtomicU64,
    /// The last entry that is to be purged soon.
    awaited: AtomicU64,
}

impl ArchiveFloor {
    /// Keeps all entries after those in the archive, as long as they take at most `bytes_max`.
    #[must_use]
    pub fn new(bytes_max: u64) -> Self {
        Self(Arc::new(ArchiveFloorState { bytes_max, ..ArchiveFloorState::default() }))
    }

    /// Notes that the archive has everything up to `index`.
    pub fn note_archived(&self, index: u64) {
        self.0.archived.fetch_max(index, Ordering::Relaxed);
    }

    /// Asks for the entries up to `index` to be archived without delay, because they are to be
    /// purged soon.
    pub fn hurry(&self, index: u64) {
        self.0.awaited.fetch_max(index, Ordering::Relaxed);
    }

    /// Whether a repair waits for entries to be archived.
    #[must_use]
    pub fn is_awaited(&self) -> bool {
        self.0.awaited.load(Ordering::Relaxed) > self.0.archived.load(Ordering::Relaxed)
    }

    /// The bytes of log that are kept at most.
    #[must_use]
    pub fn bytes_max(&self) -> u64 {
        self.0.bytes_max
    }

    /// The last index that the archive has, after which entries must be kept. `None` if no log is
    /// kept for an archive.
    pub fn archived(&self) -> Option<u64> {
        (self.0.bytes_max > 0).then(|| self.0.archived.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clones_share_what_is_archived_and_the_default_needs_nothing() {
        let floor = ArchiveFloor::new(10);
        assert_eq!(floor.archived(), Some(0));
        floor.clone().note_archived(7);
        floor.note_archived(5);
        assert_eq!(floor.archived(), Some(7));
        assert_eq!(ArchiveFloor::default().archived(), None);
    }
}
