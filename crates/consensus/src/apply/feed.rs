//! The feed of applied entries: what each turn of applying did, for subscribers.
//!
//! After each turn the feed publishes the turn's last entry, the state after it and, if a reader
//! wants them, the changes of keys. Each reader has a bounded queue, so that none holds up applying
//! or another reader. A full queue drops its oldest turns. The reader detects that by the positions
//! in the next turn, and reads what it missed from the log or from the store.
//!
//! No change is lost to a compaction: changes are collected after each turn, and a turn ends before
//! a compaction while a reader wants changes.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

use mainstay_kv::{Event, KeyRange, RevisionChanges, Store, UnfinishedRevision};
use mainstay_world::BoxFuture;
use tokio::sync::Notify;

/// Turns that wait for one reader at most.
const WAITING_TURNS_MAX: usize = 4_096;

/// Logical bytes of changes that wait for one reader at most; a single turn may exceed it.
const WAITING_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Bytes of changes that are collected under one hold of the store's lock.
const SLICE_BYTES: usize = 256 * 1024;

/// What one turn of applying did, and the state after it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AppliedTurn {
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
    /// reader did not ask for them.
    pub changes_from: u64,
    /// These changes, ascending.
    pub changes: Vec<Arc<RevisionChanges>>,
}

impl AppliedTurn {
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
        let events = self.changes.iter().flat_map(|revision| &revision.events);
        events.map(Event::logical_bytes).sum()
    }
}

/// Publishes what is applied; see the module comment.
#[derive(Default)]
pub struct Feed(Mutex<State>);

#[derive(Default)]
struct State {
    newest: AppliedTurn,
    readers: Vec<Reader>,
    /// The changes since the last published turn: all from `collected_from` to before
    /// `next_revision`.
    collected: Vec<Arc<RevisionChanges>>,
    collected_from: u64,
    next_revision: u64,
    /// The part already read of a large revision.
    unfinished: UnfinishedRevision,
}

struct Reader {
    wants_changes: bool,
    queue: Weak<Queue>,
}

impl State {
    fn wants_changes(&self) -> bool {
        self.readers.iter().any(|reader| reader.wants_changes && reader.queue.strong_count() > 0)
    }

    /// Begins to collect changes with the first revision after the present.
    fn restart(&mut self, revision: u64) {
        self.collected.clear();
        self.collected_from = revision + 1;
        self.next_revision = revision + 1;
        self.unfinished = UnfinishedRevision::default();
    }

    fn add_reader(&mut self, wants_changes: bool) -> AppliedTurns {
        let queue = Arc::new(Queue::default());
        self.readers.push(Reader { wants_changes, queue: Arc::downgrade(&queue) });
        AppliedTurns { queue, changes_from: self.next_revision }
    }
}

impl Feed {
    /// Follows the positions after each turn. The first one is the present, if anything was
    /// applied.
    pub fn follow(&self) -> AppliedTurns {
        let mut state = self.state();
        let reader = state.add_reader(false);
        // An empty store has a revision already, so 0 means that nothing was published.
        if state.newest.revision > 0 {
            reader.queue.push(state.newest.clone());
        }
        reader
    }

    /// Follows the changes of keys, too, from [`AppliedTurns::changes_from`] on. `store` is the one
    /// whose changes are published, locked.
    pub fn follow_changes(&self, store: &Store) -> AppliedTurns {
        let mut state = self.state();
        if !state.wants_changes() {
            state.restart(store.revision());
        }
        state.add_reader(true)
    }

    /// Whether a reader wants changes.
    pub fn wants_changes(&self) -> bool {
        self.state().wants_changes()
    }

    /// Collects some of the changes since the last turn, if a reader wants them; returns whether
    /// there are more.
    pub fn collect(&self, store: &Store) -> bool {
        let mut state = self.state();
        if state.next_revision > store.revision() || !state.wants_changes() {
            return false;
        }
        let State { next_revision, unfinished, .. } = &mut *state;
        let all = KeyRange::all();
        match store.changes_in_parts(&all, *next_revision, SLICE_BYTES, unfinished) {
            Ok(changes) => {
                *next_revision = changes.next_revision;
                state.collected.extend(changes.revisions.into_iter().map(Arc::new));
                state.next_revision <= store.revision()
            }
            // Only if the store was replaced or compacted without a turn; readers see the gap.
            Err(_gone) => {
                state.restart(store.revision());
                false
            }
        }
    }

    /// Publishes a turn with the changes that were collected since the last one.
    pub fn publish(&self, turn: AppliedTurn) {
        let mut state = self.state();
        if turn.generation != state.newest.generation {
            state.restart(turn.revision);
        }
        state.newest = turn.clone();
        let State { readers, collected, collected_from, next_revision, .. } = &mut *state;
        let changes_from = std::mem::replace(collected_from, *next_revision);
        let changes = std::mem::take(collected);
        readers.retain(|reader| {
            let Some(queue) = reader.queue.upgrade() else { return false };
            queue.push(if reader.wants_changes {
                AppliedTurn { changes_from, changes: changes.clone(), ..turn }
            } else {
                turn.clone()
            });
            true
        });
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        for queue in self.state().readers.iter().filter_map(|reader| reader.queue.upgrade()) {
            queue.waiting().closed = true;
            queue.filled.notify_one();
        }
    }
}

/// A reader of the feed; it stops following when dropped.
#[derive(Debug)]
pub struct AppliedTurns {
    queue: Arc<Queue>,
    changes_from: u64,
}

impl AppliedTurns {
    /// The next turn, if one waits. Its entries begin after the previous turn's `index`, unless
    /// this reader fell behind.
    #[must_use]
    pub fn take(&self) -> Option<AppliedTurn> {
        self.queue.take()
    }

    /// Returns true when a turn waits, and false when the node has stopped and none is left.
    pub fn ready(&self) -> BoxFuture<'_, bool> {
        Box::pin(async {
            loop {
                {
                    let waiting = self.queue.waiting();
                    if !waiting.turns.is_empty() || waiting.closed {
                        return !waiting.turns.is_empty();
                    }
                }
                self.queue.filled.notified().await;
            }
        })
    }

    /// The first revision whose changes this reader gets, if it asked for changes.
    #[must_use]
    pub const fn changes_from(&self) -> u64 {
        self.changes_from
    }
}

#[derive(Debug, Default)]
struct Queue {
    waiting: Mutex<Waiting>,
    filled: Notify,
}

#[derive(Debug, Default)]
struct Waiting {
    turns: VecDeque<AppliedTurn>,
    changes_bytes: u64,
    closed: bool,
}

impl Queue {
    fn push(&self, turn: AppliedTurn) {
        let mut waiting = self.waiting();
        waiting.changes_bytes += turn.changes_bytes();
        waiting.turns.push_back(turn);
        while waiting.turns.len() > 1
            && (waiting.turns.len() > WAITING_TURNS_MAX
                || waiting.changes_bytes > WAITING_BYTES_MAX)
        {
            let _missed = waiting.take();
        }
        drop(waiting);
        self.filled.notify_one();
    }

    fn take(&self) -> Option<AppliedTurn> {
        self.waiting().take()
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Waiting {
    fn take(&mut self) -> Option<AppliedTurn> {
        let turn = self.turns.pop_front()?;
        self.changes_bytes -= turn.changes_bytes();
        Some(turn)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mainstay_kv::{Command, ENVELOPE_FORMAT, Envelope, Proposal, Put, Stamp};

    use super::*;

    /// Applies a put, which is a turn of its own; returns the turn that is published.
    fn put(store: &mut Store, feed: &Feed, value: Bytes) -> AppliedTurn {
        let key = Bytes::from_static(b"key");
        let put = Put { key, value: Some(value), lease: Some(0), want_previous: false };
        let envelope = Envelope {
            format: ENVELOPE_FORMAT,
            epoch: 1,
            stamp: Stamp { term: 3, time_ms: 5 },
            wall_ms: 1_700,
            proposal: Proposal::unattributed(Command::Put(put)),
        };
        let _outcome = store.apply(envelope, 3);
        while feed.collect(store) {}
        let turn = AppliedTurn::new(store, 3, store.sequence() + 10);
        feed.publish(turn.clone());
        turn
    }

    fn revisions(turn: &AppliedTurn) -> Vec<u64> {
        turn.changes.iter().map(|changes| changes.revision).collect()
    }

    #[test]
    fn a_reader_gets_the_present_position_and_then_that_of_each_turn_with_the_hash() {
        let (mut store, feed) = (Store::new(), Feed::default());
        assert_eq!(feed.follow().take(), None);
        let first = put(&mut store, &feed, Bytes::from_static(b"1"));
        let turns = feed.follow();
        assert_eq!(turns.take(), Some(first));
        let second = put(&mut store, &feed, Bytes::from_static(b"2"));
        assert_eq!((second.term, second.index, second.sequence, second.revision), (3, 12, 2, 3));
        assert_eq!((second.clock_ms, second.wall_ms, second.hash), (5, 1_700, store.hash()));
        assert_eq!(turns.take(), Some(second));
        assert_eq!(turns.take(), None);
    }

    #[test]
    fn changes_are_collected_from_the_moment_a_reader_asks_for_them() {
        let (mut store, feed) = (Store::new(), Feed::default());
        put(&mut store, &feed, Bytes::from_static(b"1"));
        assert!(!feed.wants_changes());
        let (positions, changes) = (feed.follow(), feed.follow_changes(&store));
        assert_eq!(changes.changes_from(), 3);
        put(&mut store, &feed, Bytes::from_static(b"2"));
        let turn = changes.take().expect("is published");
        assert_eq!((turn.changes_from, revisions(&turn)), (3, vec![3]));
        let previous = turn.changes[0].events[0].previous.as_ref().map(|pair| &pair.value[..]);
        assert_eq!(previous, Some(&b"1"[..]));
        let _present = positions.take();
        let turn = positions.take().expect("is published");
        assert_eq!((turn.changes_from, revisions(&turn)), (4, vec![]));
        drop(changes);
        assert!(!feed.wants_changes());
    }

    #[test]
    fn a_reader_that_falls_behind_loses_the_oldest_turns_and_can_see_it() {
        let (mut store, feed) = (Store::new(), Feed::default());
        let (positions, changes) = (feed.follow(), feed.follow_changes(&store));
        let large = Bytes::from(vec![0; 1024 * 1024]);
        for _ in 0..100 {
            put(&mut store, &feed, large.clone());
        }
        let first = changes.take().expect("is published");
        // Each event holds the previous value, too.
        assert!(first.changes_from > 2 + 100 - 64 && first.changes_from < 2 + 100, "{first:?}");
        assert_eq!(positions.take().map(|turn| turn.revision), Some(2));
        for _ in 0..WAITING_TURNS_MAX {
            put(&mut store, &feed, Bytes::new());
        }
        assert_eq!(positions.take().map(|turn| turn.revision), Some(2 + 100));
    }

    #[tokio::test]
    async fn readers_end_with_the_node_after_the_last_turn() {
        let (mut store, feed) = (Store::new(), Feed::default());
        let turns = feed.follow();
        put(&mut store, &feed, Bytes::new());
        drop(feed);
        assert!(turns.ready().await);
        assert!(turns.take().is_some());
        assert!(!turns.ready().await);
    }
}
