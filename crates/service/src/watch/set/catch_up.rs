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

use mainstay_kv::{PartlyReadRevision, QueryError, StoredChanges, StoredRevision};
use mainstay_world::{BoxFuture, Instant};

use crate::watch::{
    CancelReason, WatchEnd,
    cold_changes::{cold_bytes, is_too_large},
    hub::WatchHub,
    large_revisions::LargeRevision,
    memory::{LARGE_BYTES, Reservation},
    queue::is_message_full,
    revision::{SharedRevisionChanges, WatchEventBatch},
    selector::Selector,
    set::{Step, WatchSet, WatchSetMessage},
    slices::Pace,
};

/// Bytes of past changes that are read at a time.
const SLICE_BYTES: usize = 256 * 1024;

/// A revision counts as large once this many of its events are read.
const LARGE_EVENTS: usize = 4_096;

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
    let (mut unfinished, mut reservation) = (PartlyReadRevision::default(), None);
    loop {
        if let Some(reason) = hub.closed() {
            return Err(cancelled(reason));
        }
        // Without room, one revision is read at a time, so that every watch makes progress.
        let bytes_max = if hub.has_room() { SLICE_BYTES } else { 1 };
        let read =
            hub.source.changes_of(&selector.range, from_revision, bytes_max, &mut unfinished);
        let changes = read.map_err(|error| match error {
            QueryError::Compacted { compact_revision, .. } => {
                WatchEnd::Compacted { compact_revision }
            }
            QueryError::Future { .. } => cancelled(CancelReason::StoreReplaced),
        })?;
        if changes.next_revision > from_revision || hub.store_revision() < from_revision {
            return load(&hub, &selector, changes, reservation).await.map_err(cancelled);
        }
        // A revision of very many keys is read in parts. Its size is known only afterwards.
        if reservation.is_none() && unfinished.events() >= LARGE_EVENTS {
            let bytes = (hub.held_bytes_max() / 2, hub.held_bytes_max());
            match hub.large_revisions.share_or_reserve(&selector, from_revision, bytes).await {
                Some(LargeRevision::Shared(it)) => return Ok(only(&selector, &it)),
                Some(LargeRevision::Reserved(it)) => reservation = Some(it),
                None => return Err(cancelled(CancelReason::NoMemory)),
            }
        }
        let _also_without_task = hub.slices().turn().await;
    }
}

/// Loads the values of a slice. A large revision is a slice of its own, whose memory is reserved
/// first, unless `reservation` is there already.
async fn load(
    hub: &WatchHub,
    selector: &Selector,
    mut stored: StoredChanges,
    mut reservation: Option<Reservation>,
) -> Result<PastChanges, CancelReason> {
    let (wanted, bytes_max) = (|_key: &_| selector.previous, hub.held_bytes_max());
    let bytes = |revision: &StoredRevision| {
        let in_memory = usize::try_from(revision.bytes_in_memory()).unwrap_or(usize::MAX / 4);
        in_memory + cold_bytes(revision, wanted)
    };
    let large = stored.revisions.iter().position(|revision| bytes(revision) > LARGE_BYTES);
    let kept = large.map_or(stored.revisions.len(), |at| at.max(1));
    if let Some(next) = stored.revisions.drain(kept..).next() {
        stored.next_revision = next.revision();
    }
    if stored.revisions.iter().any(|revision| is_too_large(revision, wanted, bytes_max)) {
        return Err(CancelReason::TooLarge);
    }
    if let Some(first) = stored.revisions.first().filter(|_first| large == Some(0)) {
        // Its encodings take more than the values themselves.
        let needed = bytes(first) / 2 * 5;
        if let Some(reservation) = &mut reservation {
            reservation.correct(needed);
        } else {
            let found = hub.large_revisions.share_or_reserve(
                selector,
                first.revision(),
                (needed, bytes_max),
            );
            match found.await.ok_or(CancelReason::NoMemory)? {
                LargeRevision::Shared(it) => return Ok(only(selector, &it)),
                LargeRevision::Reserved(it) => reservation = Some(it),
            }
        }
    }
    let changes = hub.load_past(stored, selector.previous).await;
    let changes = changes.map_err(|_reported| CancelReason::ValueUnreadable)?;
    let held: Vec<_> = changes.revisions.into_iter().map(|revision| hub.hold(revision)).collect();
    if let (Some(first), Some(reservation), Some(0)) = (held.first(), reservation, large) {
        hub.large_revisions.offer(selector, first, reservation);
    }
    let revisions = held.iter().filter_map(|revision| filtered(selector, revision)).collect();
    Ok(PastChanges { revisions, next_revision: changes.next_revision })
}

/// A slice of one revision.
fn only(selector: &Selector, revision: &Arc<SharedRevisionChanges>) -> PastChanges {
    let revisions = filtered(selector, revision).into_iter().collect();
    PastChanges { revisions, next_revision: revision.changes().revision + 1 }
}

/// The events of a past revision that pass the filters, if there are any.
fn filtered(selector: &Selector, revision: &Arc<SharedRevisionChanges>) -> Option<WatchEventBatch> {
    let events = &revision.changes().events;
    let wanted: Vec<usize> = (0..events.len()).filter(|at| selector.passes(&events[*at])).collect();
    (!wanted.is_empty()).then(|| WatchEventBatch::new(revision, wanted.into_iter()))
}
