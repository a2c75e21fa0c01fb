//! The feed of applied entries: what each apply batch did, for subscribers.
//!
//! After each batch the feed publishes the batch's last entry, the state after it and, if a
//! subscriber wants them, the changes of keys. Each subscriber has a bounded queue, so that none
//! holds up applying or another subscriber. A full queue drops its oldest batches. The subscriber
//! detects that by the positions in the next batch, and reads what it missed from the log or from
//! the store.
//!
//! No change is lost to a compaction: changes are collected after each batch, and a batch ends
//! before a compaction while a subscriber wants changes.

use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
};

use mainstay_kv::{KeyRange, PartlyReadRevision, Store, StoredRevision};
use mainstay_world::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::memory_limit::MemoryBudget;

/// Batches that wait for one subscriber at most.
const QUEUED_BATCHES_MAX: usize = 4_096;

/// Bytes of changes that are collected under one hold of the store's lock: up to a thousand keys.
const SLICE_BYTES: usize = 64 * 1024;

/// What one apply batch did, and the state after it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AppliedBatch {
    /// The log index of the last applied entry.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
    /// The store's sequence.
    pub sequence: u64,
    /// The store's revision.
    pub revision: u64,
    /// The replicated clock in milliseconds.
    pub clock_ms: u64,
    /// The leader's wall clock at the newest entry, in milliseconds since 1970.
    pub wall_ms: u64,
    /// The hash of the state.
    pub hash: u128,
    /// Raised whenever a snapshot replaced the whole store.
    pub generation: u64,
    /// All changes from this revision to `revision`; above `revision` if there are none or the
    /// subscriber did not ask for them.
    pub changes_from: u64,
    /// These changes, ascending. Their cold values stay readable, also after a compaction.
    pub changes: Vec<StoredRevision>,
}

impl AppliedBatch {
    /// The state of `store`, whose last entry is the one at `index`, without changes.
    #[must_use]
    pub fn new(store: &Store, term: u64, index: u64) -> Self {
        Self {
            index,
            term,
            sequence: store.sequence(),
            revision: store.revision(),
            clock_ms: store.clock_ms(),
            wall_ms: store.wall_ms(),
            hash: store.hash(),
            generation: 0,
            changes_from: store.revision() + 1,
            changes: Vec::new(),
        }
    }

    fn changes_bytes(&self) -> u64 {
        self.changes.iter().map(StoredRevision::bytes_in_memory).sum()
    }
}

/// Publishes each applied batch to its subscribers.
#[derive(Default)]
pub struct ApplyFeed(Mutex<FeedState>);

#[derive(Default)]
struct FeedState {
    memory: MemoryBudget,
    newest: AppliedBatch,
    subscribers: Vec<FeedSubscriber>,
    /// The changes since the last published batch: all from `collected_from` to before
    /// `next_revision`.
    collected: Vec<StoredRevision>,
    collected_from: u64,
    next_revision: u64,
    /// The part already read of a large revision.
    unfinished: PartlyReadRevision,
}

struct FeedSubscriber {
    wants_changes: bool,
    queue: Weak<SubscriberQueue>,
}

impl FeedState {
    fn wants_changes(&self) -> bool {
        self.subscribers
            .iter()
            .any(|subscriber| subscriber.wants_changes && subscriber.queue.strong_count() > 0)
    }

    /// Begins to collect changes with the first revision after the present.
    fn restart(&mut self, revision: u64) {
        self.collected.clear();
        self.collected_from = revision + 1;
        self.next_revision = revision + 1;
        self.unfinished = PartlyReadRevision::default();
    }

    fn subscribe(&mut self, wants_changes: bool) -> FeedSubscription {
        let queue =
            Arc::new(SubscriberQueue { memory: self.memory.clone(), ..SubscriberQueue::default() });
        self.subscribers.push(FeedSubscriber { wants_changes, queue: Arc::downgrade(&queue) });
        FeedSubscription { queue, changes_from: self.next_revision }
    }
}

impl ApplyFeed {
    pub(crate) fn new(memory: MemoryBudget) -> Self {
        Self(Mutex::new(FeedState { memory, ..FeedState::default() }))
    }

    /// Subscribes to applied positions, starting with the current one if anything was applied.
    pub fn follow(&self) -> FeedSubscription {
        let mut state = self.0.lock();
        let subscriber = state.subscribe(false);
        // An empty store has a revision already, so 0 means that nothing was published.
        if state.newest.revision > 0 {
            subscriber.queue.push(state.newest.clone());
        }
        subscriber
    }

    /// Subscribes to the changes of keys, too, from [`FeedSubscription::changes_from`] on. `store`
    /// is the one whose changes are published, locked.
    pub fn follow_changes(&self, store: &Store) -> FeedSubscription {
        let mut state = self.0.lock();
        if !state.wants_changes() {
            state.restart(store.revision());
        }
        state.subscribe(true)
    }

    /// Whether a subscriber wants changes.
    pub fn wants_changes(&self) -> bool {
        self.0.lock().wants_changes()
    }

    /// Collects some of the changes since the last batch, if a subscriber wants them; returns
    /// whether there are more.
    pub fn collect(&self, store: &Store) -> bool {
        let mut state = self.0.lock();
        if state.next_revision > store.revision() || !state.wants_changes() {
            return false;
        }
        let FeedState { next_revision, unfinished, .. } = &mut *state;
        let all = KeyRange::all();
        match store.stored_changes(&all, *next_revision, SLICE_BYTES, unfinished) {
            Ok(changes) => {
                *next_revision = changes.next_revision;
                state.collected.extend(changes.revisions);
                state.next_revision <= store.revision()
            }
            // Only if the store was replaced or compacted without a batch; subscribers see the gap.
            Err(_gone) => {
                state.restart(store.revision());
                false
            }
        }
    }

    /// Publishes a batch with the changes that were collected since the last one.
    pub fn publish(&self, batch: AppliedBatch) {
        let mut state = self.0.lock();
        if batch.generation != state.newest.generation {
            state.restart(batch.revision);
        }
        state.newest = batch.clone();
        let FeedState { subscribers, collected, collected_from, next_revision, .. } = &mut *state;
        let changes_from = std::mem::replace(collected_from, *next_revision);
        let changes = std::mem::take(collected);
        subscribers.retain(|subscriber| {
            let Some(queue) = subscriber.queue.upgrade() else { return false };
            queue.push(if subscriber.wants_changes {
                AppliedBatch { changes_from, changes: changes.clone(), ..batch }
            } else {
                batch.clone()
            });
            true
        });
    }
}

impl Drop for ApplyFeed {
    fn drop(&mut self) {
        for queue in
            self.0.lock().subscribers.iter().filter_map(|subscriber| subscriber.queue.upgrade())
        {
            queue.waiting.lock().closed = true;
            queue.filled.notify_one();
        }
    }
}

/// A subscriber of the feed; dropping it unsubscribes.
#[derive(Debug)]
pub struct FeedSubscription {
    queue: Arc<SubscriberQueue>,
    changes_from: u64,
}

impl FeedSubscription {
    /// The next batch, if one waits. Its entries begin after the previous batch's `index`, unless
    /// this subscriber fell behind.
    #[must_use]
    pub fn take(&self) -> Option<AppliedBatch> {
        self.queue.waiting.lock().take()
    }

    /// Returns true when a batch waits, and false when the node has stopped and none is left.
    pub fn ready(&self) -> BoxFuture<'_, bool> {
        Box::pin(async {
            loop {
                {
                    let waiting = self.queue.waiting.lock();
                    if !waiting.batches.is_empty() || waiting.closed {
                        return !waiting.batches.is_empty();
                    }
                }
                self.queue.filled.notified().await;
            }
        })
    }

    /// The first revision whose changes this subscriber gets, if it asked for changes.
    #[must_use]
    pub const fn changes_from(&self) -> u64 {
        self.changes_from
    }
}

#[derive(Debug, Default)]
struct SubscriberQueue {
    /// Limits the logical bytes of the waiting changes; a single batch may exceed it.
    memory: MemoryBudget,
    waiting: Mutex<QueuedAppliedBatches>,
    filled: Notify,
}

#[derive(Debug, Default)]
struct QueuedAppliedBatches {
    batches: VecDeque<AppliedBatch>,
    changes_bytes: u64,
    closed: bool,
}

impl SubscriberQueue {
    fn push(&self, batch: AppliedBatch) {
        let mut waiting = self.waiting.lock();
        waiting.changes_bytes += batch.changes_bytes();
        waiting.batches.push_back(batch);
        while waiting.batches.len() > 1
            && (waiting.batches.len() > QUEUED_BATCHES_MAX
                || waiting.changes_bytes > self.memory.limit().feed_backlog_bytes())
        {
            let _missed = waiting.take();
        }
        drop(waiting);
        self.filled.notify_one();
    }
}

impl QueuedAppliedBatches {
    fn take(&mut self) -> Option<AppliedBatch> {
        let batch = self.batches.pop_front()?;
        self.changes_bytes -= batch.changes_bytes();
        Some(batch)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mainstay_kv::{ClockStamp, Command, ENVELOPE_FORMAT, Envelope, Proposal, Put};

    use super::*;

    /// Applies a put, which is a batch of its own; returns the batch that is published.
    fn put(store: &mut Store, feed: &ApplyFeed, value: Bytes) -> AppliedBatch {
        let key = Bytes::from_static(b"key");
        let put = Put { key, value: Some(value), lease: Some(0), want_previous: false };
        let envelope = Envelope {
            format: ENVELOPE_FORMAT,
            epoch: 1,
            stamp: ClockStamp { term: 3, time_ms: 5 },
            wall_ms: 1_700,
            proposal: Proposal::unattributed(Command::Put(put)),
        };
        let _outcome = store.apply(envelope, 3);
        while feed.collect(store) {}
        let batch = AppliedBatch::new(store, 3, store.sequence() + 10);
        feed.publish(batch.clone());
        batch
    }

    fn revisions(batch: &AppliedBatch) -> Vec<u64> {
        batch.changes.iter().map(StoredRevision::revision).collect()
    }

    #[test]
    fn a_reader_gets_the_present_position_and_then_that_of_each_batch_with_the_hash() {
        let (mut store, feed) = (Store::new(), ApplyFeed::default());
        assert_eq!(feed.follow().take(), None);
        let first = put(&mut store, &feed, Bytes::from_static(b"1"));
        let batches = feed.follow();
        assert_eq!(batches.take(), Some(first));
        let second = put(&mut store, &feed, Bytes::from_static(b"2"));
        assert_eq!((second.term, second.index, second.sequence, second.revision), (3, 12, 2, 3));
        assert_eq!((second.clock_ms, second.wall_ms, second.hash), (5, 1_700, store.hash()));
        assert_eq!(batches.take(), Some(second));
        assert_eq!(batches.take(), None);
    }

    #[test]
    fn changes_are_collected_from_the_moment_a_reader_asks_for_them() {
        let (mut store, feed) = (Store::new(), ApplyFeed::default());
        put(&mut store, &feed, Bytes::from_static(b"1"));
        assert!(!feed.wants_changes());
        let (positions, changes) = (feed.follow(), feed.follow_changes(&store));
        assert_eq!(changes.changes_from(), 3);
        put(&mut store, &feed, Bytes::from_static(b"2"));
        let batch = changes.take().expect("is published");
        assert_eq!((batch.changes_from, revisions(&batch)), (3, vec![3]));
        let first = batch.changes[0].clone().complete(&mainstay_kv::LoadedValues::new());
        let first = first.expect("none is cold");
        let previous = first.events[0].previous.as_ref().map(|pair| &pair.value[..]);
        assert_eq!(previous, Some(&b"1"[..]));
        let _present = positions.take();
        let batch = positions.take().expect("is published");
        assert_eq!((batch.changes_from, revisions(&batch)), (4, vec![]));
        drop(changes);
        assert!(!feed.wants_changes());
    }

    #[test]
    fn a_reader_that_falls_behind_loses_the_oldest_batchs_and_can_see_it() {
        let (mut store, feed) = (Store::new(), ApplyFeed::default());
        let (positions, changes) = (feed.follow(), feed.follow_changes(&store));
        let large = Bytes::from(vec![0; 1024 * 1024]);
        for _ in 0..100 {
            put(&mut store, &feed, large.clone());
        }
        let first = changes.take().expect("is published");
        // Each event holds the previous value, too.
        assert!(first.changes_from > 2 + 100 - 64 && first.changes_from < 2 + 100, "{first:?}");
        assert_eq!(positions.take().map(|batch| batch.revision), Some(2));
        for _ in 0..QUEUED_BATCHES_MAX {
            put(&mut store, &feed, Bytes::new());
        }
        assert_eq!(positions.take().map(|batch| batch.revision), Some(2 + 100));
    }

    #[tokio::test]
    async fn readers_end_with_the_node_after_the_last_batch() {
        let (mut store, feed) = (Store::new(), ApplyFeed::default());
        let batches = feed.follow();
        put(&mut store, &feed, Bytes::new());
        drop(feed);
        assert!(batches.ready().await);
        assert!(batches.take().is_some());
        assert!(!batches.ready().await);
    }
}
