//! One queue for all calls at this node that concern the same lock.
//!
//! Whoever reads it first brings it up to date, under the store's lock, so a decision is made on
//! one state of the store. That applies the changes since the last time, and wakes only the calls
//! that they concern: a hand-over costs the same however many wait. While a call waits, a task
//! with one watch does that after each change. The queue goes with its last call.

use std::{
    collections::{BTreeMap, VecDeque},
    net::SocketAddr,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use bytes::Bytes;
use mainstay_consensus::Consensus;
use mainstay_kv::{KeyRange, PartlyReadRevision, Store, StoredRevision};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{oneshot, watch};

use crate::{
    auth::authorizer::Caller,
    error::ServiceError,
    lock::{LockError, LockName, queue::Queue},
    watch::{Watch, WatchMessage, WatchRequest, hub::WatchHub, set::WatchSet},
};

/// The heap that an empty queue takes; queues are charged to the account of watches.
const QUEUE_BYTES: usize = 1_024;

/// Reading a key anew costs about as much as skipping this many revisions.
const REVISIONS_PER_KEY: u64 = 8;

/// The most bytes of changes that are read at once.
const CHANGES_BYTES_MAX: usize = 1024 * 1024;

/// The pause before a watch that has ended is replaced.
const REWATCH_PAUSE: Duration = Duration::from_millis(50);

/// The most names of blocked locks that a node remembers.
const BLOCKED_MAX: usize = 32;

/// Wakes a call; also if its sender is dropped.
pub(crate) type Signal = watch::Receiver<()>;

/// The queues that calls at this node use.
pub(crate) struct SharedQueues {
    consensus: Consensus,
    hub: Arc<WatchHub>,
    by_name: Mutex<BTreeMap<LockName, Weak<SharedQueue>>>,
    /// The last locks for which calls were refused because of a key without a lease. They have no
    /// keys of their own by which a list could find them.
    blocked: Mutex<VecDeque<Bytes>>,
}

pub(crate) struct SharedQueue {
    all: Arc<SharedQueues>,
    pub(crate) range: KeyRange,
    state: Mutex<QueueState>,
    /// Dropping it ends the task.
    follower: OnceLock<oneshot::Sender<()>>,
}

/// A queue, and the calls that wait in it.
pub(crate) struct QueueState {
    pub(crate) queue: Queue,
    /// The epoch and the revision of the store whose state it has.
    position: Option<(u64, u64)>,
    /// By token; dropped when that holds or is gone.
    waiters: BTreeMap<u64, watch::Sender<()>>,
    changes: watch::Sender<()>,
}

impl SharedQueues {
    pub(crate) fn new(consensus: Consensus, hub: Arc<WatchHub>) -> Arc<Self> {
        Arc::new(Self { consensus, hub, by_name: Mutex::default(), blocked: Mutex::default() })
    }

    /// The locks that were lately found to be blocked.
    pub(crate) fn blocked(&self) -> Vec<Bytes> {
        self.blocked.lock().iter().cloned().collect()
    }

    /// The queue `name`, which is not read yet if no other call uses it.
    pub(crate) fn get(self: &Arc<Self>, name: &LockName) -> Result<Arc<SharedQueue>, ServiceError> {
        let mut by_name = self.by_name.lock();
        if let Some(shared) = by_name.get(name).and_then(Weak::upgrade) {
            return Ok(shared);
        }
        self.hub.in_flight().reserve_watch_bytes(QUEUE_BYTES)?;
        let name = name.detached();
        let shared = Arc::new(SharedQueue {
            all: Arc::clone(self),
            range: name.range(),
            state: Mutex::new(QueueState {
                queue: Queue::empty(name.clone()),
                position: None,
                waiters: BTreeMap::new(),
                changes: watch::Sender::new(()),
            }),
            follower: OnceLock::new(),
        });
        by_name.insert(name, Arc::downgrade(&shared));
        Ok(shared)
    }
}

impl SharedQueue {
    /// The queue as it is in `store`.
    pub(crate) fn update(&self, store: &Store) -> Result<MutexGuard<'_, QueueState>, LockError> {
        let mut state = self.state.lock();
        let (account, before) = (self.all.hub.in_flight(), state.queue.bytes());
        let updated = state.update(store, &self.range);
        account.add_watch_bytes(state.queue.bytes());
        account.release_watch_bytes(before);
        updated.map(|()| state)
    }

    /// Notes that a call was refused because of a key without a lease.
    pub(crate) fn note_blocked(&self) {
        let name = self.state.lock().queue.name().bytes().clone();
        let mut blocked = self.all.blocked.lock();
        blocked.retain(|other| *other != name);
        blocked.push_front(name);
        blocked.truncate(BLOCKED_MAX);
    }

    /// Keeps the queue up to date from now on, so that its signals are sent. `client` is the one
    /// that lists of watchers name.
    pub(crate) fn follow(self: &Arc<Self>, client: SocketAddr) {
        self.follower.get_or_init(|| {
            let ((stop, stopped), shared) = (oneshot::channel(), Arc::downgrade(self));
            #[expect(clippy::disallowed_methods, reason = "a task for the waiters of one lock")]
            mainstay_world::spawn(async move {
                tokio::select! {
                    biased;
                    _dropped = stopped => {}
                    _ended = follow(shared, client) => {}
                }
            });
            stop
        });
    }

    /// Updates the queue from this node's store; returns its revision.
    fn refresh(&self) -> u64 {
        self.all.consensus.read(|store| {
            // A failure wakes all calls, which then meet it themselves.
            drop(self.update(store));
            store.revision()
        })
    }

    fn watch(&self, client: SocketAddr) -> Option<Watch> {
        let request = WatchRequest {
            range: self.range.clone(),
            from_revision: self.refresh() + 1,
            previous: false,
            no_put: false,
            no_delete: false,
            progress_interval: None,
            catch_up_when_slow: false,
        };
        // Each call checks its own permission whenever it reads the queue.
        let mut set = WatchSet::new(Arc::clone(&self.all.hub), None);
        let from_revision = set.insert(0, &request, Caller::Anybody, client).ok()?;
        Some(Watch::new(set, from_revision))
    }
}

/// Updates a queue after each change, until it is dropped. Without a watch, it polls.
async fn follow(shared: Weak<SharedQueue>, client: SocketAddr) -> Option<()> {
    loop {
        let watch = shared.upgrade()?.watch(client);
        if let Some(mut watch) = watch {
            while let Some(WatchMessage::Changes(_)) = watch.next().await {
                shared.upgrade()?.refresh();
            }
        }
        mainstay_world::sleep(REWATCH_PAUSE).await;
    }
}

impl Drop for SharedQueue {
    fn drop(&mut self) {
        let state = self.state.lock();
        self.all.hub.in_flight().release_watch_bytes(QUEUE_BYTES + state.queue.bytes());
        let (mut by_name, name) = (self.all.by_name.lock(), state.queue.name());
        // Another call may have made a new one already.
        if by_name.get(name).is_some_and(|shared| shared.strong_count() == 0) {
            by_name.remove(name);
        }
    }
}

impl QueueState {
    /// Signals when `token`, which waits now, holds or is gone.
    pub(crate) fn turn_of(&mut self, token: u64) -> Signal {
        self.waiters.entry(token).or_default().subscribe()
    }

    /// Signals the next change.
    pub(crate) fn next_change(&self) -> Signal {
        self.changes.subscribe()
    }

    fn update(&mut self, store: &Store, range: &KeyRange) -> Result<(), LockError> {
        let (epoch, revision) = (store.site().chain.epoch, store.revision());
        let gap_max = REVISIONS_PER_KEY * (self.queue.len() as u64 + 1);
        let is_recent =
            |(of, at): &(u64, u64)| *of == epoch && (*at..=at + gap_max).contains(&revision);
        let recent = self.position.take().filter(is_recent);
        let has_changed = match recent.and_then(|(_epoch, at)| changes_after(store, range, at)) {
            Some(changes) => {
                for (kind, pair) in changes.iter().flat_map(StoredRevision::keys) {
                    self.queue.apply(kind, &pair).and_then(|gone| self.waiters.remove(&gone));
                }
                !changes.is_empty()
            }
            None => self.reload(store)?,
        };
        self.position = Some((epoch, revision));
        if has_changed {
            for holder in self.queue.holders() {
                self.waiters.remove(&holder.token);
            }
            self.changes.send_replace(());
        }
        Ok(())
    }

    /// Reads the whole queue; returns whether it has changed.
    fn reload(&mut self, store: &Store) -> Result<bool, LockError> {
        let queue = Queue::load(store, self.queue.name().clone()).inspect_err(|_too_many| {
            self.waiters.clear();
            self.changes.send_replace(());
        })?;
        self.waiters.retain(|token, _signal| queue.entry(*token).is_some());
        Ok(std::mem::replace(&mut self.queue, queue) != self.queue)
    }
}

/// All changes in `range` after `revision`; `None` if they are compacted, or too many for one read.
pub(crate) fn changes_after(
    store: &Store,
    range: &KeyRange,
    revision: u64,
) -> Option<Vec<StoredRevision>> {
    if revision >= store.revision() {
        return Some(Vec::new());
    }
    let unfinished = &mut PartlyReadRevision::default();
    let changes = store.stored_changes(range, revision + 1, CHANGES_BYTES_MAX, unfinished).ok()?;
    (changes.next_revision > store.revision()).then_some(changes.revisions)
}
