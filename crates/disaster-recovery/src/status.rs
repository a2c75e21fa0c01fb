//! What a node knows of its cluster's archive.

use std::time::Duration;

use mainstay_world::Instant;

use crate::{point::Point, segment::End};

/// What a node knows of its cluster's archive. A follower polls it every few seconds.
#[derive(Debug, Clone, Default)]
pub struct ArchiveStatus {
    /// The id of the chain that the site writes or follows; 0 if there is none yet.
    pub chain: u64,
    /// Whether this node writes the archive: it leads the primary.
    pub archives: bool,
    /// The number of the newest segment; 0 if there is none.
    pub newest_segment: u64,
    /// The newest point that can be restored.
    pub newest: Option<Point>,
    /// Every point from here to the newest one can be restored.
    pub oldest: Option<Point>,
    /// The point of the newest base.
    pub newest_base: Option<Point>,
    /// Since when the oldest write that is missing in the archive has been waiting; only known to
    /// the node that archives.
    pub waiting_since: Option<Instant>,
    /// Failed attempts since the node started.
    pub failures: u64,
    /// Gaps in the archive that this node had to leave since it started.
    pub gaps: u64,
    /// Why the last attempt failed; `None` after a successful one.
    pub trouble: Option<String>,
    /// The archive has ended: another cluster has taken over.
    pub end: Option<End>,
}

impl ArchiveStatus {
    /// How long the oldest write that is missing in the archive has been waiting.
    #[must_use]
    pub fn lag(&self) -> Duration {
        self.waiting_since.map_or(Duration::ZERO, Instant::elapsed)
    }
}
