//! The planted bugs of watches, permissions and lanes, which show that a simulation detects them.
//! In production, every method returns or keeps its argument.

use mainstay_consensus::AppliedBatch;
use mainstay_kv::{Changes, EventKind};
use mainstay_world::Buggify;

/// Corrupts what watches receive, and which permissions count.
#[derive(Debug)]
pub(crate) struct Sabotage(pub(crate) Buggify);

impl Sabotage {
    /// A turn from the feed.
    pub(crate) fn turn(&self, turn: &mut AppliedBatch) {
        if self.0.is_planted("drop-watch-event") {
            turn.changes.retain(|changes| !changes.revision().is_multiple_of(16));
        }
    }

    /// Changes that were read from the store, which is compacted up to `compact_revision`.
    pub(crate) fn past(&self, changes: &mut Changes, compact_revision: impl FnOnce() -> u64) {
        if self.0.is_planted("drop-delete-at-compaction") {
            let compact_revision = compact_revision();
            for revision in &mut changes.revisions {
                let at_compaction = revision.revision == compact_revision;
                revision.events.retain(|event| !(at_compaction && event.kind == EventKind::Delete));
            }
        }
        if self.0.is_planted("repeat-watch-event")
            && let Some(last) = changes.revisions.last().cloned()
        {
            changes.revisions.push(last);
        }
    }

    /// The first revision that a subscribed watch receives.
    pub(crate) fn first_revision(&self, revision: u64) -> u64 {
        if self.0.is_planted("watch-ignores-start") { 0 } else { revision }
    }

    /// The revision from which a slow watch reads the store.
    pub(crate) fn resume_revision(&self, revision: u64) -> u64 {
        revision + u64::from(self.0.is_planted("lose-slow-watch"))
    }

    /// Whether a request takes the urgent lane.
    pub(crate) fn is_urgent(&self, is_urgent: bool) -> bool {
        is_urgent && !self.0.is_planted("one-lane")
    }

    /// The auth revision with which a checked write is proposed.
    pub(crate) fn auth_revision(&self, checked: u64) -> u64 {
        if self.0.is_planted("skip-auth-revision") { 0 } else { checked }
    }

    /// Whether a node may continue with the permissions that it knows.
    pub(crate) fn is_current(&self, is_current: bool) -> bool {
        is_current || self.0.is_planted("stale-permissions")
    }
}
