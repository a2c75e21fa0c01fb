//! One watch, as its owner holds it.
//!
//! A watch that starts in the past reads changes from the store, slice by slice, until it has
//! caught up. Then it subscribes to the [hub](crate::watch::hub), which puts new changes into its
//! queue. It starts to receive at exactly the next revision after those that it has read, so no
//! change is missing or duplicated, and a slow reader of past changes delays no other watch.

pub(crate) mod change_reader;
pub(crate) mod hub;
pub(crate) mod index;
pub(crate) mod interval_tree;
pub(crate) mod permit;
pub(crate) mod queue;
pub(crate) mod registry;
pub(crate) mod revision;
#[cfg(test)]
mod tests;

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use mainstay_kv::{KeyRange, PartlyReadRevision, QueryError, RevisionChanges};

use crate::watch::{
    hub::{NeedsCatchUp, Subscription, WatchHub},
    permit::WatchPermit,
    queue::{WatchEnd, WatchQueue, WatchQueueItem, passes},
    revision::WatchEventBatch,
};

/// Bytes of past changes that are read at a time.
const CATCH_UP_SLICE_BYTES: usize = 256 * 1024;

/// What to watch, and from where.
#[derive(Debug, Clone)]
pub struct WatchRequest {
    /// The keys.
    pub range: KeyRange,
    /// The first revision, which may lie in the future; 0 stands for the one after the present.
    pub from_revision: u64,
    /// Whether events include the previous pair.
    pub previous: bool,
    /// Omit puts.
    pub no_put: bool,
    /// Omit deletions.
    pub no_delete: bool,
    /// The interval of progress messages while there are no changes; `None` for none.
    pub progress_interval: Option<Duration>,
    /// If the owner is too slow, drop the queued changes and read them from the store again when
    /// the owner continues, instead of cancelling the watch. The watch then ends only if they were
    /// compacted.
    pub catch_up_when_slow: bool,
}

/// A message of a watch.
#[derive(Debug, Clone)]
pub enum WatchMessage {
    /// A revision with its events, at least one.
    Changes(WatchEventBatch),
    /// All changes up to this revision were returned.
    Progress {
        /// The revision.
        revision: u64,
    },
    /// The watch has ended because its next changes are compacted.
    Compacted {
        /// The lowest revision that a watch can start from.
        compact_revision: u64,
    },
    /// The watch has ended for another reason.
    Cancelled {
        /// The reason.
        reason: CancelReason,
        /// The revision from which another watch continues without a gap.
        resume_revision: u64,
    },
}

/// Why a watch was cancelled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CancelReason {
    /// The owner reads more slowly than changes happen.
    Slow,
    /// The node is stopping.
    ShuttingDown,
    /// The store was replaced by an older one, as after a restore.
    StoreReplaced,
    /// The client lost the permission to read these keys, or its credentials were changed.
    NotPermitted,
}

impl CancelReason {
    /// The reason in one word, as the API shows it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Slow => "slow",
            Self::ShuttingDown => "shutting_down",
            Self::StoreReplaced => "store_replaced",
            Self::NotPermitted => "not_permitted",
        }
    }
}

/// A running watch; it ends when dropped.
#[derive(Debug)]
pub struct Watch {
    hub: Arc<WatchHub>,
    request: WatchRequest,
    /// Past changes that were read from the store and not returned yet; they precede everything
    /// that `state` leads to.
    past: VecDeque<WatchEventBatch>,
    state: WatchState,
    position: WatchPosition,
    progress: Option<(Duration, Pin<Box<tokio::time::Sleep>>)>,
    /// The part already read of a large revision.
    unfinished: PartlyReadRevision,
    /// `None` in tests.
    permit: Option<WatchPermit>,
}

/// The progress of a watch, for an owner of several watches who checks them together; cheap to
/// clone.
#[derive(Debug, Clone, Default)]
pub struct WatchPosition(Arc<Mutex<Option<SubscribedPosition>>>);

#[derive(Debug)]
struct SubscribedPosition {
    /// All earlier changes were returned.
    next_revision: u64,
    queue: Arc<WatchQueue>,
}

impl WatchPosition {
    /// Whether the watch has returned all changes up to `revision`, which must come from an earlier
    /// call of [`Service::watched_revision`](crate::Service::watched_revision).
    #[must_use]
    pub fn has_returned(&self, revision: u64) -> bool {
        // The order matters: all changes up to `revision` were in the queue before the hub reported
        // that revision, so an empty queue now proves that they were returned.
        let subscribed = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        subscribed.as_ref().is_some_and(|subscribed| {
            revision + 1 >= subscribed.next_revision && subscribed.queue.is_empty()
        })
    }

    fn set(&self, subscribed: Option<SubscribedPosition>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = subscribed;
    }
}

#[derive(Debug)]
enum WatchState {
    /// The next changes are read from the store.
    CatchingUp {
        next_revision: u64,
    },
    /// The next changes come through the queue.
    Subscribed(Subscription),
    Ending(WatchEnd),
    Ended,
}

impl Watch {
    /// Starts a watch. If it starts at the present, it subscribes at once.
    pub(crate) fn start(hub: Arc<WatchHub>, mut request: WatchRequest) -> Self {
        let progress = request
            .progress_interval
            .map(|interval| (interval, Box::pin(mainstay_world::sleep(interval))));
        let subscription = hub.subscribe(&request, request.from_revision);
        let (Ok(Subscription { next_revision, .. }) | Err(NeedsCatchUp { next_revision })) =
            &subscription;
        let next_revision = *next_revision;
        request.from_revision = next_revision;
        let mut watch = Self {
            hub,
            request,
            past: VecDeque::new(),
            state: WatchState::CatchingUp { next_revision },
            position: WatchPosition::default(),
            progress,
            unfinished: PartlyReadRevision::default(),
            permit: None,
        };
        if let Ok(subscription) = subscription {
            watch.state = WatchState::Subscribed(subscription);
            watch.update_position();
        }
        watch
    }

    /// Ties the watch to its owner's permission: it ends when that is revoked.
    pub(crate) fn with_permit(mut self, permit: WatchPermit) -> Self {
        self.permit = Some(permit);
        self
    }

    /// The progress of this watch, which stays up to date.
    #[must_use]
    pub fn position(&self) -> WatchPosition {
        self.position.clone()
    }

    /// The first revision that this watch includes.
    #[must_use]
    pub const fn from_revision(&self) -> u64 {
        self.request.from_revision
    }

    /// Whether the owner asked for previous pairs.
    #[must_use]
    pub const fn wants_previous(&self) -> bool {
        self.request.previous
    }

    /// The next message; `None` after the watch has ended. This is cancel safe.
    pub async fn next(&mut self) -> Option<WatchMessage> {
        loop {
            if let Some(message) = self.ready() {
                return Some(message);
            }
            match &self.state {
                WatchState::Ended | WatchState::Ending(_) => return None,
                WatchState::CatchingUp { .. } => self.catch_up().await,
                WatchState::Subscribed(Subscription { queue, .. }) => {
                    let filled = queue.filled();
                    let Some((interval, timer)) = &mut self.progress else {
                        filled.await;
                        continue;
                    };
                    tokio::select! {
                        biased;
                        () = filled => {}
                        () = timer.as_mut() => {
                            timer.set(mainstay_world::sleep(*interval));
                            if let Some(message) = self.progress_message() {
                                return Some(message);
                            }
                        }
                    }
                }
            }
        }
    }

    /// The next message if there is one already.
    pub fn ready(&mut self) -> Option<WatchMessage> {
        if !self.is_permitted() {
            return self.end_unauthorized();
        }
        if let Some(past) = self.take_past() {
            return Some(WatchMessage::Changes(past));
        }
        let end = match &self.state {
            WatchState::CatchingUp { .. } | WatchState::Ended => return None,
            WatchState::Ending(end) => *end,
            WatchState::Subscribed(Subscription { queue, .. }) => match queue.pop() {
                WatchQueueItem::Revision(revision) => return Some(WatchMessage::Changes(revision)),
                WatchQueueItem::Nothing => return None,
                WatchQueueItem::End(WatchEnd::Cancelled {
                    reason: CancelReason::Slow,
                    resume_revision,
                }) if self.request.catch_up_when_slow => {
                    self.unsubscribe();
                    let next_revision = self.hub.sabotage().resume_revision(resume_revision);
                    self.state = WatchState::CatchingUp { next_revision };
                    return None;
                }
                WatchQueueItem::End(end) => end,
            },
        };
        Some(self.end(end))
    }

    /// The next revision if the next message is one and is there already.
    pub fn ready_changes(&mut self) -> Option<WatchEventBatch> {
        if self.is_permitted() { self.take_changes() } else { None }
    }

    fn take_changes(&mut self) -> Option<WatchEventBatch> {
        self.take_past().or_else(|| match &self.state {
            WatchState::Subscribed(Subscription { queue, .. }) => queue.pop_revision(),
            WatchState::CatchingUp { .. } | WatchState::Ending(_) | WatchState::Ended => None,
        })
    }

    fn is_permitted(&mut self) -> bool {
        self.permit.as_mut().is_none_or(|permit| permit.allows(&self.request.range))
    }

    /// Ends the watch because its permission was revoked; drops the changes not yet returned.
    fn end_unauthorized(&mut self) -> Option<WatchMessage> {
        let next_revision = match &self.state {
            WatchState::Ended => return None,
            WatchState::CatchingUp { next_revision } => *next_revision,
            // The order matters, see `WatchPosition`.
            WatchState::Subscribed(_) | WatchState::Ending(_) => self.hub.dispatched_revision() + 1,
        };
        let first = self.take_changes().map(|changes| changes.revision());
        let resume_revision = first.unwrap_or(next_revision).max(self.request.from_revision);
        let reason = CancelReason::NotPermitted;
        Some(self.end(WatchEnd::Cancelled { reason, resume_revision }))
    }

    /// Reads a slice of past changes, and subscribes to the hub if that was the last one. It does
    /// not wait for other watches that catch up: one whose owner has stopped reading would block
    /// them.
    async fn catch_up(&mut self) {
        let WatchState::CatchingUp { next_revision } = self.state else { return };
        if let Some(reason) = self.hub.closed() {
            let end = WatchEnd::Cancelled { reason, resume_revision: next_revision };
            self.state = WatchState::Ending(end);
            return;
        }
        // Without room, one revision is read at a time, so that every watch makes progress.
        let bytes_max = if self.hub.has_room() { CATCH_UP_SLICE_BYTES } else { 1 };
        let unfinished = &mut self.unfinished;
        self.state =
            match self.hub.changes_of(&self.request.range, next_revision, bytes_max, unfinished) {
                Ok(changes) => {
                    changes.revisions.into_iter().for_each(|revision| self.add_past(revision));
                    let next_revision = changes.next_revision;
                    // Subscribe without yielding: after a pause, new changes would have to be read
                    // from the store again.
                    match self.hub.subscribe(&self.request, next_revision) {
                        Ok(subscription) => WatchState::Subscribed(subscription),
                        Err(NeedsCatchUp { .. }) => WatchState::CatchingUp { next_revision },
                    }
                }
                Err(QueryError::Compacted { compact_revision, .. }) => {
                    WatchState::Ending(WatchEnd::Compacted { compact_revision })
                }
                Err(QueryError::Future { .. }) => WatchState::Ending(WatchEnd::Cancelled {
                    reason: CancelReason::StoreReplaced,
                    resume_revision: next_revision,
                }),
            };
        self.update_position();
        tokio::task::yield_now().await;
    }

    /// Adds the requested events of a past revision.
    fn add_past(&mut self, revision: RevisionChanges) {
        let wanted: Vec<usize> = (0..revision.events.len())
            .filter(|at| passes(&self.request, &revision.events[*at]))
            .collect();
        if !wanted.is_empty() {
            let held = self.hub.hold(revision);
            self.past.push_back(WatchEventBatch::new(&held, wanted.into_iter()));
        }
    }

    fn take_past(&mut self) -> Option<WatchEventBatch> {
        let past = self.past.pop_front()?;
        self.update_position();
        Some(past)
    }

    /// Publishes the position once the watch is subscribed and all past changes were returned.
    fn update_position(&self) {
        if let WatchState::Subscribed(Subscription { next_revision, queue, .. }) = &self.state
            && self.past.is_empty()
        {
            let (next_revision, queue) = (*next_revision, Arc::clone(queue));
            self.position.set(Some(SubscribedPosition { next_revision, queue }));
        }
    }

    /// A progress message, if the watch is subscribed and has returned all changes.
    fn progress_message(&self) -> Option<WatchMessage> {
        let revision = self.hub.dispatched_revision();
        self.position.has_returned(revision).then_some(WatchMessage::Progress { revision })
    }

    fn end(&mut self, end: WatchEnd) -> WatchMessage {
        self.unsubscribe();
        match end {
            WatchEnd::Compacted { compact_revision } => {
                WatchMessage::Compacted { compact_revision }
            }
            WatchEnd::Cancelled { reason, resume_revision } => {
                WatchMessage::Cancelled { reason, resume_revision }
            }
        }
    }

    fn unsubscribe(&mut self) {
        if let WatchState::Subscribed(Subscription { id, .. }) = &self.state {
            self.hub.unsubscribe(*id);
        }
        self.position.set(None);
        self.state = WatchState::Ended;
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.unsubscribe();
        self.hub.watch_dropped();
    }
}
