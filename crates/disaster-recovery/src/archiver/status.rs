//! What a node knows of its cluster's archive.

use std::time::Duration;

use mainstay_world::Instant;

use crate::archive::{point::RestorePoint, segment::ChainEnd};

/// What a node knows of its cluster's archive. A follower polls it every few seconds.
#[derive(Debug, Clone, Default)]
pub struct ArchiveStatus {
    /// The id of the chain that the site writes or follows; 0 if there is none yet.
    pub chain: u64,
    /// Whether this node writes the archive: it leads the primary.
    pub archives: bool,
    /// The number of the newest segment; 0 if there is none.
    pub newest_segment: u64,
    /// Where the newest segment ends.
    pub newest: Option<RestorePoint>,
    /// The last inventory found the objects for every point from here to the newest one.
    pub oldest: Option<RestorePoint>,
    /// The point of the newest base.
    pub newest_base: Option<RestorePoint>,
    /// When the last inventory began that came to an end.
    pub inventory_taken_at: Option<Instant>,
    /// The first and the last point that can be restored of each earlier chain, the oldest first.
    pub earlier: Vec<[RestorePoint; 2]>,
    /// How long the oldest write that is missing in the archive has been waiting. A node that does
    /// not archive reports it only when it raises the alarm.
    pub lag: Duration,
    /// Failed attempts since the node started.
    pub failures: u64,
    /// How often since its start this node has lost archived points, or could not archive them.
    pub gaps: u64,
    /// What is wrong: the alarm, or why the last attempt failed.
    pub error: Option<String>,
    /// What needs an operator: a fork, lost objects, or writes that have waited too long.
    pub alarm: Option<String>,
    /// The archive has ended: another cluster has taken over.
    pub end: Option<ChainEnd>,
}

impl ArchiveStatus {
    /// The newest point that can be restored. A base can be ahead of the known segments.
    #[must_use]
    pub fn newest_restorable(&self) -> Option<RestorePoint> {
        self.oldest?;
        self.newest.into_iter().chain(self.newest_base).max_by_key(|point| point.position.index)
    }
}
