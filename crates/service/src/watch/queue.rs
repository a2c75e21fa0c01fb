//! The changes that wait for one watch, bounded by number and by bytes.
//!
//! The hub adds changes and the watch removes them; neither waits for the other. If a revision does
//! not fit, the hub ends the watch instead, and after the last revision that did fit, the owner
//! learns from where to resume.

use std::{
    collections::VecDeque,
    sync::{Mutex, MutexGuard, PoisonError},
};

use mainstay_kv::{Event, EventKind};
use tokio::sync::Notify;

use crate::watch::{CancelReason, WatchRequest, revision::WatchEventBatch};

/// The capacity that an empty queue keeps.
const KEPT_REVISIONS_MAX: usize = 16;

/// Whether `event`, whose key is in the range of the request, passes its filters.
pub(crate) const fn passes(request: &WatchRequest, event: &Event) -> bool {
    match event.kind {
        EventKind::Put => !request.no_put,
        EventKind::Delete => !request.no_delete,
    }
}

/// How a watch ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WatchEnd {
    /// Its next changes are compacted.
    Compacted { compact_revision: u64 },
    /// It was cancelled.
    Cancelled { reason: CancelReason, resume_revision: u64 },
}

/// The next element of a queue.
pub(crate) enum WatchQueueItem {
    Revision(WatchEventBatch),
    End(WatchEnd),
    Nothing,
}

/// The queue of one watch.
#[derive(Debug)]
pub(crate) struct WatchQueue {
    state: Mutex<WatchQueueState>,
    filled: Notify,
    revisions_max: usize,
    bytes_max: usize,
}

#[derive(Debug, Default)]
struct WatchQueueState {
    /// With their bytes; strictly ascending, so that a watch gets no change twice or out of order.
    revisions: VecDeque<(WatchEventBatch, usize)>,
    /// The sum of the bytes in `revisions`.
    bytes: usize,
    end: Option<WatchEnd>,
}

impl WatchQueueState {
    /// Accounts for the removal of a revision of `bytes`.
    fn release(&mut self, bytes: usize) {
        self.bytes -= bytes;
        // There may be ten thousand queues, so a burst must not leave large empty ones behind.
        if self.revisions.is_empty() && self.revisions.capacity() > KEPT_REVISIONS_MAX {
            self.revisions = VecDeque::new();
        }
    }
}

/// A revision that does not fit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct QueueFull;

impl WatchQueue {
    pub(crate) fn new(revisions_max: usize, bytes_max: usize) -> Self {
        Self { state: Mutex::default(), filled: Notify::new(), revisions_max, bytes_max }
    }

    /// Adds a revision if this queue has room, and all queues together do, which is `has_room`. An
    /// empty queue takes one revision of any size, so that a watch which keeps up receives
    /// everything.
    pub(crate) fn push(&self, revision: WatchEventBatch, has_room: bool) -> Result<(), QueueFull> {
        let bytes = revision.bytes();
        let mut state = self.state();
        let fits = has_room
            && state.revisions.len() < self.revisions_max
            && state.bytes + bytes <= self.bytes_max;
        if !fits && !state.revisions.is_empty() {
            return Err(QueueFull);
        }
        let last = state.revisions.back().map(|(last, _bytes)| last.revision());
        assert!(last < Some(revision.revision()), "revisions are queued in ascending order");
        state.bytes += bytes;
        state.revisions.push_back((revision, bytes));
        drop(state);
        self.filled.notify_one();
        Ok(())
    }

    /// Ends the watch after the queued changes; only the first end counts.
    pub(crate) fn end(&self, end: WatchEnd) {
        let _first = self.state().end.get_or_insert(end);
        self.filled.notify_one();
    }

    /// Ends the watch and drops the queued changes. The watch resumes from the first of them, or
    /// from `next_revision` if there are none.
    pub(crate) fn end_empty(&self, next_revision: u64) {
        let mut state = self.state();
        let revisions = std::mem::take(&mut state.revisions);
        state.bytes = 0;
        let first = revisions.front().map(|(first, _)| first.revision());
        let resume_revision = first.unwrap_or(next_revision);
        let reason = CancelReason::Slow;
        state.end.get_or_insert(WatchEnd::Cancelled { reason, resume_revision });
        drop(state);
        self.filled.notify_one();
    }

    /// Removes the next element; the end of the watch stays.
    pub(crate) fn pop(&self) -> WatchQueueItem {
        let mut state = self.state();
        match (state.revisions.pop_front(), state.end) {
            (Some((revision, bytes)), _) => {
                state.release(bytes);
                WatchQueueItem::Revision(revision)
            }
            (None, Some(end)) => WatchQueueItem::End(end),
            (None, None) => WatchQueueItem::Nothing,
        }
    }

    /// Removes the next revision, if there is one.
    pub(crate) fn pop_revision(&self) -> Option<WatchEventBatch> {
        let mut state = self.state();
        let (revision, bytes) = state.revisions.pop_front()?;
        state.release(bytes);
        Some(revision)
    }

    /// Whether there is no next element.
    pub(crate) fn is_empty(&self) -> bool {
        let state = self.state();
        state.revisions.is_empty() && state.end.is_none()
    }

    /// Wakes the owner without a new element, so that it rechecks its other conditions.
    pub(crate) fn wake(&self) {
        self.filled.notify_one();
    }

    /// Returns when an element may have been added since the last call returned.
    pub(crate) async fn filled(&self) {
        self.filled.notified().await;
    }

    fn state(&self) -> MutexGuard<'_, WatchQueueState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watch::revision::tests::revision;

    fn pop_revision(queue: &WatchQueue) -> Option<u64> {
        match queue.pop() {
            WatchQueueItem::Revision(revision) => Some(revision.revision()),
            WatchQueueItem::End(_) | WatchQueueItem::Nothing => None,
        }
    }

    #[test]
    fn a_queue_is_bounded_by_number_and_by_bytes_but_always_takes_one() {
        let queue = WatchQueue::new(2, 1_000);
        assert_eq!(queue.push(revision(1, 5_000), true), Ok(()));
        assert_eq!(queue.push(revision(2, 1), true), Err(QueueFull));
        assert_eq!(pop_revision(&queue), Some(1));
        assert_eq!(queue.push(revision(2, 1), true), Ok(()));
        assert_eq!(queue.push(revision(3, 1), true), Ok(()));
        assert_eq!(queue.push(revision(4, 1), true), Err(QueueFull));
    }

    #[test]
    fn the_end_follows_the_queued_revisions_and_only_the_first_end_counts() {
        let queue = WatchQueue::new(2, 1_000);
        queue.push(revision(1, 1), true).expect("fits");
        queue.end(WatchEnd::Compacted { compact_revision: 5 });
        queue.end(WatchEnd::Compacted { compact_revision: 6 });
        assert_eq!(pop_revision(&queue), Some(1));
        let WatchQueueItem::End(end) = queue.pop() else { panic!("the end is next") };
        assert_eq!(end, WatchEnd::Compacted { compact_revision: 5 });
    }

    #[test]
    fn at_the_shared_limit_only_an_empty_queue_accepts_a_revision() {
        let queue = WatchQueue::new(9, 1_000);
        assert_eq!(queue.push(revision(1, 1), false), Ok(()));
        assert_eq!(queue.push(revision(2, 1), false), Err(QueueFull));
        assert_eq!(pop_revision(&queue), Some(1));
        assert_eq!(queue.push(revision(2, 1), false), Ok(()));
    }

    #[test]
    fn a_cleared_queue_reports_the_revision_to_resume_from() {
        let queue = WatchQueue::new(9, 1_000);
        for number in 4..7 {
            queue.push(revision(number, 1), true).expect("fits");
        }
        queue.end_empty(7);
        let WatchQueueItem::End(WatchEnd::Cancelled { resume_revision, .. }) = queue.pop() else {
            panic!("the end is next")
        };
        assert_eq!(resume_revision, 4);
    }

    #[test]
    fn a_burst_leaves_no_large_empty_queue_behind() {
        let queue = WatchQueue::new(1_024, 1_000_000);
        for number in 0..1_024 {
            queue.push(revision(number, 1), true).expect("fits");
        }
        while queue.pop_revision().is_some() {}
        assert!(queue.state().revisions.capacity() <= KEPT_REVISIONS_MAX);
    }
}
