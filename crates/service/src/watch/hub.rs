//! Dispatches changes to all watches that are up to date.
//!
//! A single task reads all changes and puts each revision into the queues of the watches that
//! include one of its keys. It processes every revision once and in order, so each queue is ordered
//! and complete. While no watch is subscribed, changes are not read at all.
//!
//! The task never waits for a watch: if its queue is full, the watch ends, or later reads from the
//! store what it missed. Other tasks run after a bounded number of deliveries, even if ten thousand
//! watches include the same key.
//!
//! A message costs far more than an event in it. So after a revision that went to many watches, the
//! task pauses, and the revisions of that pause reach each watch in one message.

use std::{
    collections::{BTreeMap, VecDeque},
    future::pending,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mainstay_kv::{Changes, KeyRange, PartlyReadRevision, QueryError, RevisionChanges};
use mainstay_world::Buggify;
use tokio::sync::Notify;
use tracing::warn;

use crate::{
    admission::limits::InFlightCounters,
    sabotage::Sabotage,
    watch::{
        CancelReason, WatchRequest,
        change_reader::{ChangeReader, ChangeSource},
        index::WatchIndex,
        queue::{WatchEnd, WatchQueue, passes},
        revision::{QueuedWatchBytes, SharedRevisionChanges, WatchEventBatch},
    },
};

/// Deliveries after which other tasks run.
const DELIVERIES_MAX: usize = 1_024;

/// A revision that goes to this many watches is followed by a pause.
const WIDE_FAN_OUT: usize = 16;
const BATCH_PAUSE: Duration = Duration::from_millis(2);

/// Events of one revision for which watches are looked up before other tasks run.
const EVENTS_MAX: usize = 4_096;

/// The capacity of the list of deliveries that is kept between revisions.
const DELIVERIES_KEPT_MAX: usize = 32 * 1_024;

/// All watches of one node.
pub(crate) struct WatchHub {
    source: Box<dyn ChangeSource>,
    in_flight: Arc<InFlightCounters>,
    subscribers: Mutex<Subscribers>,
    /// All changes up to this revision are in the queues.
    dispatched_revision: AtomicU64,
    held: QueuedWatchBytes,
    /// Wakes the task when the first watch subscribes and when the hub is closed.
    changed: Notify,
    slow_total: AtomicU64,
    sabotage: Sabotage,
}

/// The subscribed watches, and the changes on their way to them.
#[derive(Default)]
struct Subscribers {
    by_id: BTreeMap<u64, Subscriber>,
    index: WatchIndex,
    next_id: u64,
    /// `None` while no watch is subscribed.
    reader: Option<ChangeReader>,
    /// Revisions that were read and not dispatched.
    pending: VecDeque<Arc<RevisionChanges>>,
    current: Option<RevisionFanOut>,
    /// An empty list whose capacity is reused.
    deliveries: Vec<(u64, usize)>,
    /// Whether a revision has gone to many watches since the last pause.
    has_fanned_out: bool,
    closed: Option<CancelReason>,
}

/// A revision whose watches are being looked up.
struct RevisionFanOut {
    revision: Arc<RevisionChanges>,
    /// The next event to look up.
    next_event: usize,
    /// Pairs of a watch and the index of an event that it receives.
    deliveries: Vec<(u64, usize)>,
}

struct Subscriber {
    request: WatchRequest,
    from_revision: u64,
    queue: Arc<WatchQueue>,
}

impl Subscriber {
    /// Ends a watch whose queue has no room for `next_revision`.
    fn end_slow(&self, next_revision: u64) {
        if self.request.catch_up_when_slow {
            self.queue.end_empty(next_revision);
        } else {
            let reason = CancelReason::Slow;
            self.queue.end(WatchEnd::Cancelled { reason, resume_revision: next_revision });
        }
    }
}

/// The subscription of a watch to the hub.
#[derive(Debug)]
pub(crate) struct Subscription {
    pub(crate) id: u64,
    /// The first revision that is put into the queue.
    pub(crate) next_revision: u64,
    pub(crate) queue: Arc<WatchQueue>,
}

/// A watch cannot subscribe: its next revision is already dispatched or compacted, or the hub is
/// closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NeedsCatchUp {
    /// The next revision of the watch.
    pub(crate) next_revision: u64,
}

impl WatchHub {
    pub(crate) fn new(
        source: Box<dyn ChangeSource>,
        in_flight: Arc<InFlightCounters>,
        buggify: Buggify,
    ) -> Self {
        Self {
            source,
            in_flight,
            subscribers: Mutex::default(),
            dispatched_revision: AtomicU64::new(0),
            held: QueuedWatchBytes::default(),
            changed: Notify::new(),
            slow_total: AtomicU64::new(0),
            sabotage: Sabotage(buggify),
        }
    }

    /// Dispatches changes until consensus ends or the hub is closed.
    pub(crate) async fn run(self: Arc<Self>) {
        while self.closed().is_none() {
            while self.dispatch_slice() {
                tokio::task::yield_now().await;
            }
            if std::mem::take(&mut self.subscribers().has_fanned_out) {
                mainstay_world::sleep(BATCH_PAUSE).await;
                continue;
            }
            let feed = self.subscribers().reader.as_ref().map(ChangeReader::feed);
            let applied = async {
                match feed {
                    Some(feed) => feed.ready().await,
                    None => pending().await,
                }
            };
            tokio::select! {
                biased;
                () = self.changed.notified() => {}
                node_runs = applied => {
                    if !node_runs {
                        self.close(CancelReason::ShuttingDown);
                    }
                }
            }
        }
    }

    /// Dispatches some changes; returns whether there may be more.
    pub(crate) fn dispatch_slice(&self) -> bool {
        let mut subscribers = self.subscribers();
        match self.read_changes(&mut subscribers) {
            Ok(true) => {}
            Ok(false) => return false,
            Err(error) => return self.end_lagging(&mut subscribers, error),
        }
        let mut delivered = 0;
        while delivered < DELIVERIES_MAX {
            let Some(mut current) = subscribers.next_to_dispatch() else { break };
            if !look_up(&subscribers, &mut current) {
                subscribers.current = Some(current);
                break;
            }
            delivered += 1 + self.deliver(&mut subscribers, current);
        }
        if let Some(dispatched) = subscribers.dispatched_revision() {
            self.dispatched_revision.store(dispatched, Ordering::Release);
        }
        true
    }

    /// Reads the next changes unless some are pending; returns whether there may be any.
    fn read_changes(&self, subscribers: &mut Subscribers) -> Result<bool, QueryError> {
        if subscribers.current.is_some() || !subscribers.pending.is_empty() {
            return Ok(true);
        }
        let Some(reader) = &mut subscribers.reader else { return Ok(false) };
        let Some(changes) = reader.next(self.source.as_ref(), &self.sabotage)? else {
            return Ok(false);
        };
        subscribers.pending.extend(changes);
        Ok(true)
    }

    /// Puts a revision into the queues of its watches; returns their number.
    fn deliver(&self, subscribers: &mut Subscribers, dispatching: RevisionFanOut) -> usize {
        let RevisionFanOut { revision, mut deliveries, .. } = dispatching;
        let number = revision.revision;
        if revision.events.len() > 1 {
            deliveries.sort_unstable();
        }
        let revision = SharedRevisionChanges::new(revision, &self.held);
        let mut delivered = 0;
        for events in deliveries.chunk_by(|(one, _), (other, _)| one == other) {
            let [(id, _), ..] = events else { continue };
            let Some(subscriber) = subscribers.by_id.get(id) else { continue };
            let watched = WatchEventBatch::new(&revision, events.iter().map(|(_, at)| *at));
            if subscriber.queue.push(watched, self.has_room()).is_err() {
                self.slow_total.fetch_add(1, Ordering::Relaxed);
                subscriber.end_slow(number);
                subscribers.remove(*id);
            }
            delivered += 1;
        }
        subscribers.has_fanned_out |= delivered >= WIDE_FAN_OUT;
        deliveries.clear();
        if deliveries.capacity() <= DELIVERIES_KEPT_MAX {
            subscribers.deliveries = deliveries;
        }
        delivered
    }

    /// Whether queues may take more changes.
    pub(crate) fn has_room(&self) -> bool {
        self.held.get()
            <= self.in_flight.within_memory(self.in_flight.limits().watch_changes_bytes_max)
    }

    /// Counts changes for as long as a watch holds them.
    pub(crate) fn hold(&self, revision: RevisionChanges) -> Arc<SharedRevisionChanges> {
        SharedRevisionChanges::new(Arc::new(revision), &self.held)
    }

    /// Subscribes a watch. It has received all changes before `next_revision`; 0 stands
    /// for the revision after the present one.
    pub(crate) fn subscribe(
        &self,
        request: &WatchRequest,
        next_revision: u64,
    ) -> Result<Subscription, NeedsCatchUp> {
        let limits = self.in_flight.limits();
        let mut subscribers = self.subscribers();
        let is_first = subscribers.reader.is_none();
        let reader =
            subscribers.reader.get_or_insert_with(|| ChangeReader::start(self.source.as_ref()));
        let read_below = reader.next_revision();
        // Read after the reader has started, so that no change is missed in between.
        let (revision, compact_revision) = self.source.bounds();
        let next_revision = if next_revision == 0 { revision + 1 } else { next_revision };
        let first_pending = subscribers.pending.front().map_or(read_below, |next| next.revision);
        // Compacted changes that are still pending are only for watches that subscribed before.
        let is_compacted = next_revision < compact_revision;
        if next_revision < first_pending || is_compacted || subscribers.closed.is_some() {
            subscribers.stop_reading_if_empty();
            return Err(NeedsCatchUp { next_revision });
        }
        if is_first {
            self.dispatched_revision.store(read_below - 1, Ordering::Release);
            self.changed.notify_one();
        }
        subscribers.next_id += 1;
        let id = subscribers.next_id;
        let queue = Arc::new(WatchQueue::new(
            limits.watch_queue_revisions_max,
            limits.watch_queue_bytes_max,
        ));
        subscribers.index.insert(&request.range, id);
        let subscriber = Subscriber {
            request: request.clone(),
            from_revision: self.sabotage.first_revision(next_revision),
            queue: Arc::clone(&queue),
        };
        subscribers.by_id.insert(id, subscriber);
        Ok(Subscription { id, next_revision, queue })
    }

    /// Removes a subscribed watch.
    pub(crate) fn unsubscribe(&self, id: u64) {
        self.subscribers().remove(id);
    }

    /// Releases the slot of a watch.
    pub(crate) fn watch_dropped(&self) {
        self.in_flight.watch_ended();
    }

    /// Ends all watches, including those that start later.
    pub(crate) fn close(&self, reason: CancelReason) {
        let mut subscribers = self.subscribers();
        subscribers.closed.get_or_insert(reason);
        subscribers.end_all(|resume_revision| WatchEnd::Cancelled { reason, resume_revision });
        drop(subscribers);
        self.changed.notify_one();
    }

    /// Lets all watches check their permissions again.
    pub(crate) fn wake_all(&self) {
        for subscriber in self.subscribers().by_id.values() {
            subscriber.queue.wake();
        }
    }

    /// Why the hub is closed, if it is.
    pub(crate) fn closed(&self) -> Option<CancelReason> {
        self.subscribers().closed
    }

    /// Reads past changes for one watch.
    pub(crate) fn changes_of(
        &self,
        range: &KeyRange,
        from_revision: u64,
        bytes_max: usize,
        unfinished: &mut PartlyReadRevision,
    ) -> Result<Changes, QueryError> {
        let mut changes = self.source.changes_of(range, from_revision, bytes_max, unfinished)?;
        self.sabotage.past(&mut changes, || self.source.bounds().1);
        Ok(changes)
    }

    pub(crate) const fn sabotage(&self) -> &Sabotage {
        &self.sabotage
    }

    /// All changes up to this revision are in the queues of the subscribed watches.
    pub(crate) fn dispatched_revision(&self) -> u64 {
        self.dispatched_revision.load(Ordering::Acquire)
    }

    /// The number of watches cancelled as too slow since the start.
    pub(crate) fn slow_total(&self) -> u64 {
        self.slow_total.load(Ordering::Relaxed)
    }

    #[cfg(test)]
    pub(crate) fn in_flight(&self) -> &InFlightCounters {
        &self.in_flight
    }

    #[cfg(test)]
    pub(crate) fn held_bytes(&self) -> usize {
        self.held.get()
    }

    /// The number of subscribed watches.
    pub(crate) fn subscriber_count(&self) -> usize {
        self.subscribers().by_id.len()
    }

    /// Ends the watches whose next changes cannot be read. Returns whether any remain: a watch that
    /// starts at the compaction revision or later has missed nothing.
    fn end_lagging(&self, subscribers: &mut Subscribers, error: QueryError) -> bool {
        match error {
            QueryError::Compacted { compact_revision, .. } => {
                if let Some(reader) = &mut subscribers.reader {
                    reader.skip_to(compact_revision);
                }
                subscribers.end_below(compact_revision);
                self.dispatched_revision.store(compact_revision - 1, Ordering::Release);
            }
            QueryError::Future { .. } => {
                let reason = CancelReason::StoreReplaced;
                subscribers
                    .end_all(|resume_revision| WatchEnd::Cancelled { reason, resume_revision });
            }
        }
        warn!(%error, remaining = subscribers.by_id.len(), "watches ended");
        !subscribers.by_id.is_empty()
    }

    fn subscribers(&self) -> MutexGuard<'_, Subscribers> {
        self.subscribers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl std::fmt::Debug for WatchHub {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let dispatched = self.dispatched_revision.load(Ordering::Relaxed);
        formatter.debug_struct("WatchHub").field("dispatched_revision", &dispatched).finish()
    }
}

/// Looks up the watches of the next events of a revision; returns whether that was the last part.
fn look_up(subscribers: &Subscribers, dispatching: &mut RevisionFanOut) -> bool {
    let RevisionFanOut { revision, next_event, deliveries } = dispatching;
    let number = revision.revision;
    let events = revision.events.iter().enumerate().skip(*next_event).take(EVENTS_MAX);
    for (at, event) in events {
        subscribers.index.watching(&event.pair.key, &mut |id| {
            if let Some(subscriber) = subscribers.by_id.get(&id)
                && number >= subscriber.from_revision
                && passes(&subscriber.request, event)
            {
                deliveries.push((id, at));
            }
        });
    }
    *next_event += EVENTS_MAX;
    *next_event >= revision.events.len()
}

impl Subscribers {
    /// The revision that is being dispatched, or the next one.
    fn next_to_dispatch(&mut self) -> Option<RevisionFanOut> {
        self.current.take().or_else(|| {
            let revision = self.pending.pop_front()?;
            let deliveries = std::mem::take(&mut self.deliveries);
            Some(RevisionFanOut { revision, next_event: 0, deliveries })
        })
    }

    /// All changes up to this revision are in the queues; `None` while no watch is subscribed.
    fn dispatched_revision(&self) -> Option<u64> {
        let read_below = self.reader.as_ref()?.next_revision();
        let current = self.current.as_ref().map(|current| &current.revision);
        let next = current.or_else(|| self.pending.front());
        Some(next.map_or(read_below, |next| next.revision) - 1)
    }

    fn remove(&mut self, id: u64) {
        if let Some(subscriber) = self.by_id.remove(&id) {
            self.index.remove(&subscriber.request.range, id);
            self.stop_reading_if_empty();
        }
    }

    /// Stops reading changes if no watch is subscribed. A watch that starts later reads past
    /// changes itself.
    fn stop_reading_if_empty(&mut self) {
        if self.by_id.is_empty() {
            self.reader = None;
            self.pending.clear();
            self.current = None;
        }
    }

    /// Ends every watch that needs a change from before the compaction revision.
    fn end_below(&mut self, compact_revision: u64) {
        let behind: Vec<u64> = self
            .by_id
            .iter()
            .filter(|(_id, subscriber)| subscriber.from_revision < compact_revision)
            .map(|(id, subscriber)| {
                subscriber.queue.end(WatchEnd::Compacted { compact_revision });
                *id
            })
            .collect();
        for id in behind {
            self.remove(id);
        }
    }

    /// Ends every watch; `end` receives the revision from which the watch can be resumed.
    fn end_all(&mut self, end: impl Fn(u64) -> WatchEnd) {
        let next_revision = self.dispatched_revision().map_or(0, |dispatched| dispatched + 1);
        for subscriber in self.by_id.values() {
            subscriber.queue.end(end(next_revision.max(subscriber.from_revision)));
        }
        self.by_id.clear();
        self.index = WatchIndex::default();
        self.stop_reading_if_empty();
    }
}
