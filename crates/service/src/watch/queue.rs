//! The changes that wait for a group of equal watches, bounded by number and by bytes.
//!
//! A revision is queued once, and each watch has only a cursor. The hub adds revisions and the
//! watches read them; neither waits for the other. If a revision does not fit, the oldest ones are
//! dropped. The watches that had not read them are *evicted*: they no longer count, and learn from
//! where to resume when they next read.

use std::collections::VecDeque;

use crate::watch::{
    inbox::{Waiters, WatchAddress},
    revision::WatchEventBatch,
};

/// A watch takes no further revision for one message from this size on.
const MESSAGE_BYTES: usize = 256 * 1024;

/// The most revisions in one message.
const MESSAGE_REVISIONS: usize = 128;

/// Whether a message with so many revisions and bytes takes no more.
pub(crate) const fn is_message_full(revisions: usize, bytes: usize) -> bool {
    revisions >= MESSAGE_REVISIONS || bytes >= MESSAGE_BYTES
}

/// What a queue may hold. It always takes the newest revision, so that a watch which keeps up
/// receives everything.
#[derive(Debug, Clone, Copy)]
pub(crate) struct QueueBounds {
    pub(crate) revisions_max: usize,
    pub(crate) bytes_max: usize,
}

/// The number of the next entry that a watch reads.
#[derive(Debug)]
pub(crate) struct Cursor(u64);

/// The queue of one group.
#[derive(Debug, Default)]
pub(crate) struct SharedQueue {
    /// Strictly ascending, so that a watch gets no change twice or out of order. The first has a
    /// reader.
    entries: VecDeque<Entry>,
    /// The number of the first entry.
    first: u64,
    /// The sum of the bytes in `entries`.
    bytes: usize,
    /// The watches that are not evicted, and those of them that have read everything.
    members: usize,
    at_end: usize,
    /// The dropped entries at which watches still stand, ascending.
    evictions: Vec<Eviction>,
    waiters: Waiters,
}

#[derive(Debug)]
struct Entry {
    changes: WatchEventBatch,
    bytes: usize,
    /// The watches that read this entry next.
    readers: usize,
}

#[derive(Debug)]
struct Eviction {
    entry: u64,
    revision: u64,
    readers: usize,
}

/// What a watch finds in its queue.
#[derive(Debug)]
pub(crate) enum Taken {
    /// The revisions for one message. Unless there are more, the next one wakes the watch.
    Revisions { revisions: Vec<WatchEventBatch>, has_more: bool },
    /// The watch was too slow, and has missed this revision and perhaps later ones.
    Evicted { revision: u64 },
}

impl SharedQueue {
    /// The watches that are not evicted.
    pub(crate) const fn members(&self) -> usize {
        self.members
    }

    /// Adds a watch, which the next revision wakes.
    pub(crate) fn join(&mut self, watch: WatchAddress<'_>) -> Cursor {
        self.members += 1;
        self.at_end += 1;
        self.waiters.insert(watch);
        Cursor(self.first + self.entries.len() as u64)
    }

    /// Removes a watch; returns whether it was a member, and not evicted.
    pub(crate) fn leave(&mut self, cursor: &Cursor, watch: WatchAddress<'_>) -> bool {
        self.waiters.remove(watch);
        match self.locate(cursor) {
            Ok(at) => {
                *self.readers(at) -= 1;
                self.members -= 1;
                self.drop_read_entries();
                true
            }
            Err(eviction) => {
                self.evictions[eviction].readers -= 1;
                if self.evictions[eviction].readers == 0 {
                    self.evictions.remove(eviction);
                }
                false
            }
        }
    }

    /// Adds a revision; returns the watches to wake.
    pub(crate) fn push(&mut self, changes: WatchEventBatch, bounds: QueueBounds) -> Waiters {
        let last = self.entries.back().map(|last| last.changes.revision());
        assert!(last < Some(changes.revision()), "revisions are queued in ascending order");
        let bytes = changes.bytes();
        while self.entries.len() >= bounds.revisions_max || self.bytes + bytes > bounds.bytes_max {
            let entry = self.first;
            let Some(Entry { changes, readers, .. }) = self.pop_front() else { break };
            self.members -= readers;
            if self.evictions.is_empty() {
                self.evictions.reserve_exact(1);
            }
            self.evictions.push(Eviction { entry, revision: changes.revision(), readers });
            self.drop_read_entries();
        }
        if self.members > 0 {
            if self.entries.is_empty() {
                self.entries.reserve_exact(1);
            }
            self.bytes += bytes;
            let readers = std::mem::take(&mut self.at_end);
            self.entries.push_back(Entry { changes, bytes, readers });
        }
        std::mem::take(&mut self.waiters)
    }

    /// Reads on from `cursor`, and skips what precedes `from_revision`.
    pub(crate) fn take(
        &mut self,
        cursor: &mut Cursor,
        from_revision: u64,
        watch: WatchAddress<'_>,
    ) -> Taken {
        let start = match self.locate(cursor) {
            Ok(at) => at,
            Err(eviction) => return Taken::Evicted { revision: self.evictions[eviction].revision },
        };
        let mut revisions =
            Vec::with_capacity(self.entries.len().saturating_sub(start).min(MESSAGE_REVISIONS));
        let (mut bytes, mut end) = (0, start);
        while let Some(entry) = self.entries.get(end)
            && !is_message_full(revisions.len(), bytes)
        {
            if entry.changes.revision() >= from_revision {
                revisions.push(entry.changes.clone());
                bytes += entry.bytes;
            }
            end += 1;
        }
        *self.readers(start) -= 1;
        *self.readers(end) += 1;
        cursor.0 = self.first + end as u64;
        let has_more = end < self.entries.len();
        if !has_more {
            self.waiters.insert(watch);
        }
        self.drop_read_entries();
        Taken::Revisions { revisions, has_more }
    }

    /// The first revision that a watch has not read, if there is one.
    pub(crate) fn first_unread(&self, cursor: &Cursor) -> Option<u64> {
        match self.locate(cursor) {
            Ok(at) => self.entries.get(at).map(|entry| entry.changes.revision()),
            Err(eviction) => Some(self.evictions[eviction].revision),
        }
    }

    /// The index of a cursor in `entries`, or else in `evictions`.
    fn locate(&self, cursor: &Cursor) -> Result<usize, usize> {
        match cursor.0.checked_sub(self.first) {
            Some(at) => Ok(usize::try_from(at).expect("a cursor is within its queue")),
            None => Err(self.evictions.partition_point(|eviction| eviction.entry < cursor.0)),
        }
    }

    fn readers(&mut self, at: usize) -> &mut usize {
        self.entries.get_mut(at).map_or(&mut self.at_end, |entry| &mut entry.readers)
    }

    fn pop_front(&mut self) -> Option<Entry> {
        let entry = self.entries.pop_front()?;
        self.first += 1;
        self.bytes -= entry.bytes;
        Some(entry)
    }

    fn drop_read_entries(&mut self) {
        while self.entries.front().is_some_and(|entry| entry.readers == 0) {
            self.pop_front();
        }
        // There may be a million queues, so an empty one keeps no memory.
        if self.entries.is_empty() {
            self.entries = VecDeque::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::watch::{inbox::Inbox, revision::tests::revision};

    const BOUNDS: QueueBounds = QueueBounds { revisions_max: 2, bytes_max: 1_000 };

    /// The revisions that a watch takes, or the one at which it was evicted.
    fn take(
        queue: &mut SharedQueue,
        cursor: &mut Cursor,
        watch: WatchAddress<'_>,
    ) -> Result<Vec<u64>, u64> {
        match queue.take(cursor, 0, watch) {
            Taken::Revisions { revisions, .. } => {
                Ok(revisions.iter().map(WatchEventBatch::revision).collect())
            }
            Taken::Evicted { revision } => Err(revision),
        }
    }

    #[test]
    fn a_queue_is_bounded_by_number_and_by_bytes_and_evicts_only_who_is_behind() {
        let (mut queue, inbox) = (SharedQueue::default(), Arc::new(Inbox::new(1)));
        let [first, second, third] = [1, 2, 3].map(|id| WatchAddress { inbox: &inbox, id });
        let [mut never, mut once, mut always] = [first, second, third].map(|it| queue.join(it));
        queue.push(revision(11, 5_000), BOUNDS);
        assert_eq!(take(&mut queue, &mut once, second), Ok(vec![11]));
        assert_eq!(take(&mut queue, &mut always, third), Ok(vec![11]));
        for (number, members) in [(12, 2), (13, 2), (14, 1)] {
            queue.push(revision(number, 1), BOUNDS);
            assert_eq!(queue.members(), members, "at {number}");
            assert_eq!(take(&mut queue, &mut always, third), Ok(vec![number]));
        }
        assert_eq!(take(&mut queue, &mut never, first), Err(11));
        assert_eq!(take(&mut queue, &mut once, second), Err(12));
        assert!(!queue.leave(&never, first) && !queue.leave(&once, second));
        assert_eq!((queue.evictions.len(), queue.entries.capacity(), queue.bytes), (0, 0, 0));
        assert!(queue.leave(&always, third));
    }

    #[test]
    fn a_watch_is_woken_once_until_it_has_read_everything() {
        let (mut queue, inbox) = (SharedQueue::default(), Arc::new(Inbox::new(7)));
        let watch = WatchAddress { inbox: &inbox, id: 1 };
        let mut cursor = queue.join(watch);
        assert_eq!(take(&mut queue, &mut cursor, watch), Ok(vec![]));
        let mut waiters = queue.push(revision(1, 1), BOUNDS);
        assert_eq!((waiters.wake_next(), waiters.wake_next()), (Some(7), None));
        assert_eq!(queue.push(revision(2, 1), BOUNDS).wake_next(), None);
        assert_eq!(take(&mut queue, &mut cursor, watch), Ok(vec![1, 2]));
        assert_eq!(queue.push(revision(3, 1), BOUNDS).wake_next(), Some(7));
    }

    #[test]
    fn a_watch_that_leaves_releases_what_only_it_had_not_read() {
        let (mut queue, inbox) = (SharedQueue::default(), Arc::new(Inbox::new(1)));
        let [first, second] = [1, 2].map(|id| WatchAddress { inbox: &inbox, id });
        let early = queue.join(first);
        queue.push(revision(1, 1), BOUNDS);
        let mut late = queue.join(second);
        queue.push(revision(2, 1), BOUNDS);
        assert!(queue.leave(&early, first));
        assert_eq!(queue.entries.len(), 1);
        assert_eq!(take(&mut queue, &mut late, second), Ok(vec![2]));
    }
}
