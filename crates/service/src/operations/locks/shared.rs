//! One queue for all calls at this node that concern the same lock.
//!
//! Each reader first brings the queue up to date under the store's lock, so every decision is made
//! on one state of the store. An update applies the changes since the last one, and wakes only the
//! calls that they concern: passing the lock on costs the same however many calls wait. While any
//! call waits, a task with one watch updates the queue after each change. The queue is dropped with
//! its last call.

use std::{
    collections::{BTreeMap, VecDeque},
    net::SocketAddr,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use bytes::Bytes;
use mainstay_consensus::Replica;
use mainstay_kv::{KeyRange, PartlyReadRevision, Store, StoredRevision};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{oneshot, watch};

use crate::{
    accounts::Account,
    auth::authorizer::Caller,
    error::ServiceError,
    operations::locks::{
        queue::Queue,
        request::{LockError, LockName},
    },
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

/// Wakes a waiting call, either by a new value or because its sender is dropped.
pub(crate) type Signal = watch::Receiver<()>;

/// The queues that calls at this node use.
pub(crate) struct SharedQueues {
    replica: Replica,
    hub: Arc<WatchHub>,
    by_name: Mutex<BTreeMap<LockName, Weak<SharedQueue>>>,
    /// The last locks for which calls were refused because of a key without a lease. They have no
    /// keys of their own by which a list could find them.
    blocked: Mutex<VecDeque<Bytes>>,
}

/// The queue of one lock, for as long as any call at this node uses it.
pub(crate) struct SharedQueue {
    all: Arc<SharedQueues>,
    pub(crate) range: KeyRange,
    state: Mutex<QueueState>,
    /// Set once the task that follows the store has started. Dropping the sender ends that task.
    follower: OnceLock<oneshot::Sender<()>>,
}

/// A queue, and the calls that wait in it.
pub(crate) struct QueueState {
    pub(crate) queue: Queue,
    /// The state of the store that `queue` reflects; `None` if it has to be read from scratch.
    version: Option<StoreVersion>,
    /// By token. A sender is dropped, which wakes its calls, when its token holds or is gone.
    waiters: BTreeMap<u64, watch::Sender<()>>,
    changes: watch::Sender<()>,
}

/// Identifies one state of the store. Revisions of different epochs cannot be compared.
#[derive(Clone, Copy)]
struct StoreVersion {
    epoch: u64,
    revision: u64,
}

impl SharedQueues {
    pub(crate) fn new(replica: Replica, hub: Arc<WatchHub>) -> Arc<Self> {
        Arc::new(Self { replica, hub, by_name: Mutex::default(), blocked: Mutex::default() })
    }

    /// The names of the locks that were recently found to be blocked by a key without a lease.
    pub(crate) fn blocked(&self) -> Vec<Bytes> {
        self.blocked.lock().iter().cloned().collect()
    }

    /// Returns the shared queue of the lock `name`, or creates it if no call uses it yet. A new
    /// queue is empty until its first update. Fails if the memory budget for watches is used up.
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
                version: None,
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
    /// Brings the queue up to date with `store`, and returns it locked. The change in its size is
    /// charged to the memory budget for watches.
    pub(crate) fn update(&self, store: &Store) -> Result<MutexGuard<'_, QueueState>, LockError> {
        let mut state = self.state.lock();
        let account = self.all.hub.in_flight();
        let bytes_before = state.queue.bytes();
        let updated = state.update(store, &self.range);
        account.add_watch_bytes(state.queue.bytes());
        account.release_watch_bytes(bytes_before);
        updated.map(|()| state)
    }

    /// Remembers this lock as recently blocked by a key without a lease, so that lists show it.
    pub(crate) fn note_blocked(&self) {
        let name = self.state.lock().queue.name().bytes().clone();
        let mut blocked = self.all.blocked.lock();
        blocked.retain(|other| *other != name);
        blocked.push_front(name);
        blocked.truncate(BLOCKED_MAX);
    }

    /// Starts the task that updates the queue after each change and so wakes waiting calls, unless
    /// it runs already. Lists of watchers show `client` as the owner of its watch.
    pub(crate) fn follow(self: &Arc<Self>, client: SocketAddr) {
        self.follower.get_or_init(|| {
            let (stop, stopped) = oneshot::channel();
            let shared = Arc::downgrade(self);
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

    /// Updates the queue from this node's store, and returns the store's revision.
    fn refresh(&self) -> u64 {
        self.all.replica.read(|store| {
            // The error can be ignored: a failed update wakes all waiting calls, and each of them
            // gets the error from its own update.
            drop(self.update(store));
            store.revision()
        })
    }

    /// Updates the queue, and opens a watch for all later changes of its keys. `None` if the node
    /// cannot open a watch now.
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
        let from_revision =
            set.insert(0, &request, (Caller::Anybody, Account::unlisted()), client).ok()?;
        Some(Watch::new(set, from_revision))
    }
}

/// Updates the queue after each change of its keys, and returns `None` once the queue is dropped.
/// If a watch ends or cannot be opened, it tries again after a pause, which also updates the queue.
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
    /// Returns the queue's memory to the budget, and removes the queue from the map by name.
    fn drop(&mut self) {
        let state = self.state.lock();
        self.all.hub.in_flight().release_watch_bytes(QUEUE_BYTES + state.queue.bytes());
        let mut by_name = self.all.by_name.lock();
        let name = state.queue.name();
        // Another call may already have registered a new queue under this name, which must stay.
        if by_name.get(name).is_some_and(|shared| shared.strong_count() == 0) {
            by_name.remove(name);
        }
    }
}

impl QueueState {
    /// Returns a signal that fires when the waiting `token` gets the lock or leaves the queue.
    pub(crate) fn turn_of(&mut self, token: u64) -> Signal {
        // Otherwise no update would ever fire the signal.
        assert!(self.queue.entry(token).is_some(), "only a key in the queue waits for its turn");
        self.waiters.entry(token).or_default().subscribe()
    }

    /// Returns a signal that fires at the next change of the queue.
    pub(crate) fn next_change(&self) -> Signal {
        self.changes.subscribe()
    }

    /// Brings the queue up to date with the keys in `range`, and wakes the calls whose keys now
    /// hold or are gone. It applies the changes since the last update if that was recent, and
    /// otherwise reads the whole queue again.
    fn update(&mut self, store: &Store, range: &KeyRange) -> Result<(), LockError> {
        let current = StoreVersion { epoch: store.site().chain.epoch, revision: store.revision() };
        // Replaying changes pays off only while it is cheaper than reading every key again. It also
        // needs the same epoch, since revisions of different epochs cannot be compared.
        let replay_limit = REVISIONS_PER_KEY * (self.queue.len() as u64 + 1);
        let recent = self.version.take().filter(|last| {
            last.epoch == current.epoch
                && (last.revision..=last.revision + replay_limit).contains(&current.revision)
        });
        let has_changed = match recent.and_then(|last| changes_after(store, range, last.revision)) {
            Some(changes) => {
                for (kind, pair) in changes.iter().flat_map(StoredRevision::keys) {
                    // Removing a waiter drops its sender, which wakes the calls that wait on it.
                    if let Some(removed_token) = self.queue.apply(kind, &pair) {
                        self.waiters.remove(&removed_token);
                    }
                }
                !changes.is_empty()
            }
            None => self.reload(store)?,
        };
        self.version = Some(current);
        if has_changed {
            for holder in self.queue.holders() {
                self.waiters.remove(&holder.token);
            }
            self.changes.send_replace(());
        }
        Ok(())
    }

    /// Reads the whole queue again, and wakes the calls whose keys are gone. Returns whether the
    /// queue has changed. If it cannot be read, all calls are woken, so that they meet the error
    /// too.
    fn reload(&mut self, store: &Store) -> Result<bool, LockError> {
        let queue = Queue::load(store, self.queue.name().clone()).inspect_err(|_too_many| {
            self.waiters.clear();
            self.changes.send_replace(());
        })?;
        self.waiters.retain(|token, _signal| queue.entry(*token).is_some());
        let has_changed = queue != self.queue;
        self.queue = queue;
        Ok(has_changed)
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
    let is_complete = changes.next_revision > store.revision();
    is_complete.then_some(changes.revisions)
}
