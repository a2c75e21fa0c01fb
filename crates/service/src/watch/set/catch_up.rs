//! Reads past changes from the store for the watches of a set that are behind.
//!
//! They take turns, and the next reads only when the last slice was returned. So a set holds one
//! slice, however many of its watches are behind and however slowly its owner reads.

use std::{
    collections::{BTreeSet, VecDeque},
    ops::Bound,
    sync::Arc,
    task::{Context, Poll, ready},
};

use mainstay_kv::{PartlyReadRevision, QueryError, RevisionChanges};
use mainstay_world::{BoxFuture, Instant};

use crate::watch::{
    CancelReason, WatchEnd,
    hub::WatchHub,
    queue::is_message_full,
    revision::WatchEventBatch,
    selector::Selector,
    set::{Step, WatchSet, WatchSetMessage},
    slices::Pace,
};

/// Bytes of past changes that are read at a time.
const SLICE_BYTES: usize = 256 * 1024;

/// A read counts as this many steps, and as one more for every [`MICROSECONDS_PER_STEP`] it took.
const READ_STEPS: usize = 4;
const MICROSECONDS_PER_STEP: u128 = 4;

/// The watches of a set that are behind.
pub(super) struct CatchUp {
    /// Those that wait for their turn.
    behind: BTreeSet<i64>,
    /// The one that has or had the last turn.
    last: i64,
    slice: Option<Slice>,
    /// A read may take milliseconds, so none is free.
    pace: Pace,
}

enum Slice {
    Reading(Instant, BoxFuture<'static, Result<PastChanges, WatchEnd>>),
    /// They precede what is in the queue of the watch's group.
    Returning(VecDeque<WatchEventBatch>),
}

struct PastChanges {
    revisions: VecDeque<WatchEventBatch>,
    next_revision: u64,
}

impl CatchUp {
    pub(super) const fn new() -> Self {
        Self { behind: BTreeSet::new(), last: i64::MIN, slice: None, pace: Pace::new(0) }
    }

    pub(super) fn insert(&mut self, id: i64) {
        self.behind.insert(id);
    }

    pub(super) fn remove(&mut self, id: i64) {
        self.behind.remove(&id);
        if self.last == id {
            self.slice = None;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.slice.is_none() && self.behind.is_empty()
    }

    /// Whether changes of this watch are being read or returned.
    pub(super) const fn is_at(&self, id: i64) -> bool {
        self.slice.is_some() && self.last == id
    }

    /// The first revision that was read for this watch and not returned.
    pub(super) fn first_unreturned(&self, id: i64) -> Option<u64> {
        match &self.slice {
            Some(Slice::Returning(past)) if self.last == id => {
                past.front().map(WatchEventBatch::revision)
            }
            _ => None,
        }
    }

    /// Gives the turn to the next watch.
    fn next_turn(&mut self) -> Option<i64> {
        let mut later = self.behind.range((Bound::Excluded(self.last), Bound::Unbounded));
        self.last = *later.next().or_else(|| self.behind.first())?;
        self.behind.take(&self.last)
    }
}

impl WatchSet {
    /// Starts to read a slice, finishes reading it, or returns a part of it.
    pub(super) fn poll_catch_up(&mut self, context: &mut Context<'_>) -> Step {
        if self.catch_up.is_empty() {
            self.catch_up.pace.rest();
            return Poll::Pending;
        }
        if self.catch_up.slice.is_none() {
            ready!(self.catch_up.pace.poll(context, self.hub.slices()));
            let Some(member) = self.catch_up.next_turn().and_then(|id| self.members.get(&id))
            else {
                return Poll::Ready(None);
            };
            let (hub, selector) = (Arc::clone(&self.hub), Arc::clone(&member.selector));
            let reading = Box::pin(read_past(hub, selector, member.next_revision));
            self.catch_up.slice = Some(Slice::Reading(Instant::now(), reading));
        }
        let id = self.catch_up.last;
        if let Some(refusal) = self.end_if_not_permitted(id) {
            return Poll::Ready(Some((id, refusal)));
        }
        let message = match &mut self.catch_up.slice {
            Some(Slice::Reading(began, reading)) => {
                let read = ready!(reading.as_mut().poll(context));
                let steps = began.elapsed().as_micros() / MICROSECONDS_PER_STEP;
                self.catch_up.pace.spend(READ_STEPS);
                self.catch_up.pace.spend(usize::try_from(steps).unwrap_or(usize::MAX));
                match read {
                    Ok(PastChanges { revisions, next_revision }) => {
                        self.catch_up.slice = Some(Slice::Returning(revisions));
                        // Subscribe without yielding: after a pause, new changes would have to be
                        // read from the store again.
                        self.subscribe(id, next_revision);
                        None
                    }
                    Err(end) => Some(self.end(id, end)),
                }
            }
            Some(Slice::Returning(past)) => {
                let revisions = take_message(past);
                if past.is_empty() {
                    self.catch_up.slice = None;
                    self.inbox.push(id);
                }
                (!revisions.is_empty()).then_some(WatchSetMessage::Changes(revisions))
            }
            None => None,
        };
        Poll::Ready(message.map(|message| (id, message)))
    }
}

/// Takes the revisions for one message.
fn take_message(past: &mut VecDeque<WatchEventBatch>) -> Vec<WatchEventBatch> {
    let (mut revisions, mut bytes) = (Vec::new(), 0);
    while !is_message_full(revisions.len(), bytes)
        && let Some(next) = past.pop_front()
    {
        bytes += next.bytes();
        revisions.push(next);
    }
    revisions
}

/// Reads a slice of changes that ends after `from_revision`, if the store has that revision.
async fn read_past(
    hub: Arc<WatchHub>,
    selector: Arc<Selector>,
    from_revision: u64,
) -> Result<PastChanges, WatchEnd> {
    let cancelled = |reason| WatchEnd::Cancelled { reason, resume_revision: from_revision };
    let mut unfinished = PartlyReadRevision::default();
    loop {
        if let Some(reason) = hub.closed() {
            return Err(cancelled(reason));
        }
        // Without room, one revision is read at a time, so that every watch makes progress.
        let bytes_max = if hub.has_room() { SLICE_BYTES } else { 1 };
        let read = hub.changes_of(&selector.range, from_revision, bytes_max, &mut unfinished);
        let changes = read.map_err(|error| match error {
            QueryError::Compacted { compact_revision, .. } => {
                WatchEnd::Compacted { compact_revision }
            }
            QueryError::Future { .. } => cancelled(CancelReason::StoreReplaced),
        })?;
        if changes.next_revision > from_revision || hub.store_revision() < from_revision {
            let changes = hub.load_past(changes, selector.previous).await;
            let changes = changes.map_err(|_reported| cancelled(CancelReason::ValueUnreadable))?;
            let revisions = changes.revisions.into_iter();
            let revisions = revisions.filter_map(|it| wanted(&hub, &selector, it)).collect();
            return Ok(PastChanges { revisions, next_revision: changes.next_revision });
        }
        // A revision of very many keys is read in parts.
        let _also_without_task = hub.slices().turn().await;
    }
}

/// The events of a past revision that pass the filters, if there are any.
fn wanted(
    hub: &WatchHub,
    selector: &Selector,
    revision: RevisionChanges,
) -> Option<WatchEventBatch> {
    let events = &revision.events;
    let wanted: Vec<usize> = (0..events.len()).filter(|at| selector.passes(&events[*at])).collect();
    (!wanted.is_empty()).then(|| WatchEventBatch::new(&hub.hold(revision), wanted.into_iter()))
}
