//! Dispatches changes to all watches that are up to date.
//!
//! A single task reads all changes and puts each revision into the queues of the groups that
//! include one of its keys. It processes every revision once and in order, so each queue is ordered
//! and complete. While no watch is subscribed, changes are not read at all.
//!
//! The task never waits for a watch: one that a full queue evicts ends, or later reads from the
//! store what it missed. Other tasks run after a bounded amount of work, even if a million watches
//! include the same key.

mod fan_out;

use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use mainstay_kv::{Changes, QueryError, RevisionChanges, StoredChanges};
use mainstay_replica::values::load::{ValueError, load_values};
use mainstay_world::{Buggify, planted};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::warn;

use self::fan_out::{Budget, RevisionFanOut};
use crate::{
    admission::limits::InFlightCounters,
    error::ServiceError,
    watch::{
        CancelReason, WatchEnd, WatchRequest,
        change_reader::{ChangeReader, ChangeSource},
        cold_changes::{PendingRevisions, load_changes},
        group::{Subscription, WatchGroups},
        inbox::WatchAddress,
        large_revisions::LargeRevisions,
        memory::MemoryBudget,
        queue::QueueBounds,
        registry::WatcherRegistry,
        revision::{QueuedWatchBytes, SharedRevisionChanges},
        selector::Selector,
        slices::SliceQueue,
    },
};

/// After revisions for this many watches, other tasks run, so that the watches keep up.
const DELIVERIES_MAX: usize = 1_024;

/// All watches of one node.
pub(crate) struct WatchHub {
    pub(crate) source: Box<dyn ChangeSource>,
    in_flight: Arc<InFlightCounters>,
    subscribers: Mutex<Subscribers>,
    /// All changes up to this revision are in the queues, and their watches are woken.
    dispatched_revision: AtomicU64,
    /// How often all groups were ended.
    interruptions: AtomicU64,
    registry: WatcherRegistry,
    slices: SliceQueue,
    held: QueuedWatchBytes,
    pub(crate) large_revisions: LargeRevisions,
    /// For the copies of large messages that connections hold.
    pub(crate) copies: Arc<MemoryBudget>,
    /// Wakes the task when the first watch subscribes and when the hub is closed.
    changed: Notify,
    slow_total: AtomicU64,
    buggify: Buggify,
}

/// The subscribed watches, and the changes on their way to them.
#[derive(Default)]
struct Subscribers {
    groups: WatchGroups,
    /// `None` while no watch is subscribed.
    reader: Option<ChangeReader>,
    pending: PendingRevisions,
    current: Option<RevisionFanOut>,
    closed: Option<CancelReason>,
}

impl WatchHub {
    pub(crate) fn new(
        source: Box<dyn ChangeSource>,
        in_flight: Arc<InFlightCounters>,
        slices: SliceQueue,
        buggify: Buggify,
    ) -> Self {
        Self {
            source,
            in_flight,
            subscribers: Mutex::default(),
            dispatched_revision: AtomicU64::new(0),
            interruptions: AtomicU64::new(0),
            registry: WatcherRegistry::default(),
            slices,
            held: QueuedWatchBytes::default(),
            large_revisions: LargeRevisions::default(),
            copies: Arc::default(),
            changed: Notify::new(),
            slow_total: AtomicU64::new(0),
            buggify,
        }
    }

    /// Dispatches changes until consensus ends or the hub is closed.
    pub(crate) async fn run(self: Arc<Self>) {
        while self.closed().is_none() {
            while self.dispatch_slice() {
                tokio::task::yield_now().await;
            }
            if self.load_pending().await {
                continue;
            }
            let feed = self.subscribers.lock().reader.as_ref().map(ChangeReader::feed);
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

    /// Loads the cold values that the next revision waits for; returns whether there were any.
    async fn load_pending(&self) -> bool {
        let Some(missing) = self.subscribers.lock().pending.take_missing() else { return false };
        match load_values(&missing).await {
            Ok(loaded) => self.subscribers.lock().pending.provide(loaded),
            Err(error) => {
                warn!(%error, "watches were interrupted");
                self.cancel_all(&mut self.subscribers.lock(), CancelReason::ValueUnreadable);
            }
        }
        true
    }

    /// Dispatches some changes; returns whether there may be more.
    pub(crate) fn dispatch_slice(&self) -> bool {
        let mut subscribers = self.subscribers.lock();
        match self.read_changes(&mut subscribers) {
            Ok(true) => {}
            Ok(false) => return false,
            Err(error) => {
                self.end_lagging(&mut subscribers, error);
                return false;
            }
        }
        let (mut delivered, mut budget) = (0, Budget::new());
        while delivered < DELIVERIES_MAX {
            let Some(mut current) = subscribers.next_to_dispatch(self) else { break };
            if !current.advance(self, &mut subscribers.groups, &mut budget) {
                subscribers.current = Some(current);
                break;
            }
            delivered += 1 + current.watches;
        }
        if let Some(dispatched) = subscribers.dispatched_revision() {
            self.dispatched_revision.store(dispatched, Ordering::Release);
        }
        subscribers.stop_reading_if_empty();
        !subscribers.pending.is_waiting()
    }

    /// Reads the next changes unless some are pending; returns whether there may be any.
    fn read_changes(&self, subscribers: &mut Subscribers) -> Result<bool, QueryError> {
        if subscribers.current.is_some() || subscribers.pending.first_revision().is_some() {
            return Ok(true);
        }
        let Some(reader) = &mut subscribers.reader else { return Ok(false) };
        let Some(changes) = reader.next(self.source.as_ref(), &self.buggify)? else {
            return Ok(false);
        };
        subscribers.pending.extend(changes);
        Ok(true)
    }

    /// What a queue may hold now: without room, only its newest revision.
    fn queue_bounds(&self) -> QueueBounds {
        let limits = self.in_flight.limits();
        QueueBounds {
            revisions_max: if self.has_room() { limits.watch_queue_revisions_max } else { 1 },
            bytes_max: limits.watch_queue_bytes_max,
        }
    }

    fn count_slow(&self, watches: usize) {
        self.slow_total.fetch_add(watches as u64, Ordering::Relaxed);
    }

    /// Whether queues may take more changes.
    pub(crate) fn has_room(&self) -> bool {
        self.held.get() <= self.held_bytes_max()
    }

    pub(crate) fn held_bytes_max(&self) -> usize {
        self.in_flight.within_memory(self.in_flight.limits().watch_changes_bytes_max)
    }

    /// Counts changes for as long as a watch holds them.
    pub(crate) fn hold(&self, revision: RevisionChanges) -> Arc<SharedRevisionChanges> {
        SharedRevisionChanges::new(Arc::new(revision), &self.held)
    }

    /// The selector of the watches that equal `request`, or a new one.
    pub(crate) fn selector(&self, request: &WatchRequest) -> Result<Arc<Selector>, ServiceError> {
        match self.subscribers.lock().groups.find(&request.range, Selector::options_of(request)) {
            Some(group) => Ok(Arc::clone(&group.selector)),
            None => Selector::new(request, &self.in_flight),
        }
    }

    /// Subscribes a watch that has received all changes before `next_revision`; 0 stands for the
    /// revision after the present one. Returns that revision, and no subscription if it is already
    /// dispatched or compacted, or the hub is closed.
    pub(crate) fn subscribe(
        &self,
        selector: &Arc<Selector>,
        next_revision: u64,
        watch: WatchAddress<'_>,
    ) -> (u64, Option<Subscription>) {
        let mut subscribers = self.subscribers.lock();
        let is_first = subscribers.reader.is_none();
        let reader =
            subscribers.reader.get_or_insert_with(|| ChangeReader::start(self.source.as_ref()));
        let read_below = reader.next_revision();
        // Read after the reader has started, so that no change is missed in between.
        let (revision, compact_revision) = self.source.bounds();
        let next_revision = if next_revision == 0 { revision + 1 } else { next_revision };
        let first_pending = subscribers.pending.first_revision().unwrap_or(read_below);
        // Compacted changes that are still pending are only for watches that subscribed before.
        let is_compacted = next_revision < compact_revision;
        if next_revision < first_pending || is_compacted || subscribers.closed.is_some() {
            if is_first {
                subscribers.stop_reading();
            }
            return (next_revision, None);
        }
        if is_first {
            self.dispatched_revision.store(read_below - 1, Ordering::Release);
            self.changed.notify_one();
        }
        (next_revision, Some(subscribers.groups.join(selector, watch)))
    }

    /// Removes a watch from its group.
    pub(crate) fn unsubscribe(&self, subscription: &Subscription, watch: WatchAddress<'_>) {
        let mut subscribers = self.subscribers.lock();
        subscribers.groups.leave(subscription, watch);
        subscribers.stop_reading_if_empty();
    }

    /// Ends all watches, including those that start later.
    pub(crate) fn close(&self, reason: CancelReason) {
        let mut subscribers = self.subscribers.lock();
        subscribers.closed.get_or_insert(reason);
        self.cancel_all(&mut subscribers, reason);
        drop(subscribers);
        self.changed.notify_one();
    }

    /// Lets all sets check what concerns all of their watches.
    pub(crate) fn wake_all(&self) {
        self.slices.push(self.registry.inboxes().map(|inbox| inbox.notify()));
    }

    /// How often all groups were ended.
    pub(crate) fn interruptions(&self) -> u64 {
        self.interruptions.load(Ordering::Acquire)
    }

    pub(crate) const fn registry(&self) -> &WatcherRegistry {
        &self.registry
    }

    pub(crate) const fn slices(&self) -> &SliceQueue {
        &self.slices
    }

    /// The revision of the store, which the hub may not have reached.
    pub(crate) fn store_revision(&self) -> u64 {
        self.source.bounds().0
    }

    /// Why the hub is closed, if it is.
    pub(crate) fn closed(&self) -> Option<CancelReason> {
        self.subscribers.lock().closed
    }

    /// Loads the cold values of past changes, those of `previous` pairs if the watch wants them.
    pub(crate) async fn load_past(
        &self,
        stored: StoredChanges,
        previous: bool,
    ) -> Result<Changes, ValueError> {
        let mut changes = load_changes(stored, previous).await?;
        planted!(self.buggify, DropDeleteAtCompaction, {
            let compacted = self.source.bounds().1;
            let at_compaction = changes.revisions.iter_mut().filter(|it| it.revision == compacted);
            at_compaction.for_each(|it| {
                it.events.retain(|event| event.kind != mainstay_kv::EventKind::Delete)
            });
        });
        planted!(
            self.buggify,
            RepeatWatchEvent,
            changes.revisions.extend(changes.revisions.last().cloned())
        );
        Ok(changes)
    }

    pub(crate) const fn buggify(&self) -> &Buggify {
        &self.buggify
    }

    /// All changes up to this revision are in the queues of the subscribed watches.
    pub(crate) fn dispatched_revision(&self) -> u64 {
        self.dispatched_revision.load(Ordering::Acquire)
    }

    /// The number of watches cancelled as too slow since the start.
    pub(crate) fn slow_total(&self) -> u64 {
        self.slow_total.load(Ordering::Relaxed)
    }

    pub(crate) fn in_flight(&self) -> &InFlightCounters {
        &self.in_flight
    }

    #[cfg(test)]
    pub(crate) fn held_bytes(&self) -> usize {
        self.held.get()
    }

    /// The number of subscribed watches.
    pub(crate) fn subscriber_count(&self) -> usize {
        self.subscribers.lock().groups.members()
    }

    /// Ends the groups because their next changes cannot be read.
    fn end_lagging(&self, subscribers: &mut Subscribers, error: QueryError) {
        warn!(%error, watches = subscribers.groups.members(), "watches were interrupted");
        match error {
            QueryError::Compacted { compact_revision, .. } => {
                self.interrupt(subscribers, WatchEnd::Compacted { compact_revision });
            }
            QueryError::Future { .. } => self.cancel_all(subscribers, CancelReason::StoreReplaced),
        }
    }

    /// Cancels the subscribed watches after their queued changes.
    fn cancel_all(&self, subscribers: &mut Subscribers, reason: CancelReason) {
        let resume_revision = subscribers.dispatched_revision().map_or(0, |last| last + 1);
        self.interrupt(subscribers, WatchEnd::Cancelled { reason, resume_revision });
    }

    /// Ends all groups, in constant time: each watch finds that out when its set checks it.
    fn interrupt(&self, subscribers: &mut Subscribers, end: WatchEnd) {
        subscribers.groups.interrupt(end);
        subscribers.stop_reading();
        self.interruptions.fetch_add(1, Ordering::Release);
        self.wake_all();
    }
}

impl Subscribers {
    /// The revision that is being dispatched, or the next one.
    fn next_to_dispatch(&mut self, hub: &WatchHub) -> Option<RevisionFanOut> {
        if self.current.is_some() {
            return self.current.take();
        }
        let wanted = |key: &_| self.groups.wants_previous(key);
        if self.pending.is_too_large(wanted, hub.held_bytes_max()) {
            hub.cancel_all(self, CancelReason::TooLarge);
            return None;
        }
        let revision = self.pending.pop(wanted)?;
        Some(RevisionFanOut::new(SharedRevisionChanges::new(revision, &hub.held)))
    }

    /// All changes up to this revision are in the queues; `None` while no watch is subscribed.
    fn dispatched_revision(&self) -> Option<u64> {
        let read_below = self.reader.as_ref()?.next_revision();
        let current = self.current.as_ref().map(RevisionFanOut::revision);
        let next = current.or_else(|| self.pending.first_revision());
        Some(next.unwrap_or(read_below) - 1)
    }

    /// Stops reading changes if no watch is subscribed. A watch that starts later reads past
    /// changes itself.
    fn stop_reading_if_empty(&mut self) {
        if self.groups.members() == 0 {
            self.stop_reading();
        }
    }

    fn stop_reading(&mut self) {
        self.reader = None;
        self.pending = PendingRevisions::default();
        self.current = None;
    }
}
