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

use crate::watch::{CancelReason, WatchRequest, revision::WatchedRevision};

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
pub(crate) enum Next {
    Revision(WatchedRevision),
    End(WatchEnd),
    Nothing,
}

/// The queue of one watch.
#[derive(Debug)]
pub(crate) struct WatchQueue {
    waiting: Mutex<Waiting>,
    filled: Notify,
    revisions_max: usize,
    bytes_max: usize,
}

#[derive(Debug, Default)]
struct Waiting {
    revisions: VecDeque<(WatchedRevision, usize)>,
    bytes: usize,
    end: Option<WatchEnd>,
}

impl Waiting {
    /// Accounts for the removal of a revision of `bytes`.
    fn took(&mut self, bytes: usize) {
        self.bytes -= bytes;
        // There may be ten thousand queues, so a burst must not leave large empty ones behind.
        if self.revisions.is_empty() && self.revisions.capacity() > KEPT_REVISIONS_MAX {
            self.revisions = VecDeque::new();
        }
    }
}

/// A revision that does not fit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Full;

impl WatchQueue {
    pub(crate) fn new(revisions_max: usize, bytes_max: usize) -> Self {
        Self { waiting: Mutex::default(), filled: Notify::new(), revisions_max, bytes_max }
    }

    /// Adds a revision if this queue has room, and all queues together do, which is `room`. An empty
    /// queue takes one revision of any size, so that a watch which keeps up receives everything.
    pub(crate) fn push(&self, revision: WatchedRevision, room: bool) -> Result<(), Full> {
        let bytes = revision.bytes();
        let mut waiting = self.waiting();
        let fits = room
            && waiting.revisions.len() < self.revisions_max
            && waiting.bytes + bytes <= self.bytes_max;
        if !fits && !waiting.revisions.is_empty() {
            return Err(Full);
        }
        waiting.bytes += bytes;
        waiting.revisions.push_back((revision, bytes));
        drop(waiting);
        self.filled.notify_one();
        Ok(())
    }

    /// Ends the watch after the queued changes; only the first end counts.
    pub(crate) fn end(&self, end: WatchEnd) {
        let _first = self.waiting().end.get_or_insert(end);
        self.filled.notify_one();
    }

    /// Ends the watch and drops the queued changes. The watch resumes from the first of them, or from
    /// `next_revision` if there are none.
    pub(crate) fn end_empty(&self, next_revision: u64) {
        let mut waiting = self.waiting();
        let revisions = std::mem::take(&mut waiting.revisions);
        waiting.bytes = 0;
        let first = revisions.front().map(|(first, _)| first.revision());
        let resume_revision = first.unwrap_or(next_revision);
        let reason = CancelReason::Slow;
        waiting.end.get_or_insert(WatchEnd::Cancelled { reason, resume_revision });
        drop(waiting);
        self.filled.notify_one();
    }

    /// Removes the next element; the end of the watch stays.
    pub(crate) fn pop(&self) -> Next {
        let mut waiting = self.waiting();
        match (waiting.revisions.pop_front(), waiting.end) {
            (Some((revision, bytes)), _) => {
                waiting.took(bytes);
                Next::Revision(revision)
            }
            (None, Some(end)) => Next::End(end),
            (None, None) => Next::Nothing,
        }
    }

    /// Removes the next revision, if there is one.
    pub(crate) fn pop_revision(&self) -> Option<WatchedRevision> {
        let mut waiting = self.waiting();
        let (revision, bytes) = waiting.revisions.pop_front()?;
        waiting.took(bytes);
        Some(revision)
    }

    /// Whether there is no next element.
    pub(crate) fn is_empty(&self) -> bool {
        let waiting = self.waiting();
        waiting.revisions.is_empty() && waiting.end.is_none()
    }

    /// Wakes the owner without a new element, so that it rechecks its other conditions.
    pub(crate) fn wake(&self) {
        self.filled.notify_one();
    }

    /// Returns when an element may have been added since the last call returned.
    pub(crate) async fn filled(&self) {
        self.filled.notified().await;
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watch::revision::tests::revision;

    fn pop_revision(queue: &WatchQueue) -> Option<u64> {
        match queue.pop() {
            Next::Revision(revision) => Some(revision.revision()),
            Next::End(_) | Next::Nothing => None,
        }
    }

    #[test]
    fn a_queue_is_bounded_by_number_and_by_bytes_but_always_takes_one() {
        let queue = WatchQueue::new(2, 1_000);
        assert_eq!(queue.push(revision(1, 5_000), true), Ok(()));
        assert_eq!(queue.push(revision(2, 1), true), Err(Full));
        assert_eq!(pop_revision(&queue), Some(1));
        assert_eq!(queue.push(revision(2, 1), true), Ok(()));
        assert_eq!(queue.push(revision(3, 1), true), Ok(()));
        assert_eq!(queue.push(revision(4, 1), true), Err(Full));
    }

    #[test]
    fn the_end_follows_the_queued_revisions_and_only_the_first_end_counts() {
        let queue = WatchQueue::new(2, 1_000);
        queue.push(revision(1, 1), true).expect("fits");
        queue.end(WatchEnd::Compacted { compact_revision: 5 });
        queue.end(WatchEnd::Compacted { compact_revision: 6 });
        assert_eq!(pop_revision(&queue), Some(1));
        let Next::End(end) = queue.pop() else { panic!("the end is next") };
        assert_eq!(end, WatchEnd::Compacted { compact_revision: 5 });
    }

    #[test]
    fn at_the_shared_limit_only_an_empty_queue_accepts_a_revision() {
        let queue = WatchQueue::new(9, 1_000);
        assert_eq!(queue.push(revision(1, 1), false), Ok(()));
        assert_eq!(queue.push(revision(2, 1), false), Err(Full));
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
        let Next::End(WatchEnd::Cancelled { resume_revision, .. }) = queue.pop() else {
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
        assert!(queue.waiting().revisions.capacity() <= KEPT_REVISIONS_MAX);
    }
}
