//! The watches of one owner, such as a stream.
//!
//! A watch is an entry in a map: it has no task, timer or queue of its own. The set serves the
//! watches that the hub has put into its inbox, those that are behind (`catch_up`), and those whose
//! progress is due (`progress`), so idle ones cost no time. After a change that concerns all, as one
//! of permissions, it checks them one by one. It does all of that in [slices](super::slices).

mod catch_up;
mod outgoing;
mod progress;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use mainstay_world::{planted, sleep};
use tokio::time::Sleep;

use self::{
    catch_up::CatchUp,
    outgoing::Outgoing,
    progress::{ProgressSchedule, ProgressTimer},
};
use crate::{
    accounts::Account,
    auth::authorizer::Caller,
    error::ServiceError,
    watch::{
        CancelReason, WatchEnd, WatchMessage, WatchRequest,
        group::Subscription,
        hub::WatchHub,
        inbox::{Inbox, WatchAddress},
        permit::WatchPermits,
        queue::Taken,
        registry::{WATCH_BYTES, WatchClient},
        revision::WatchEventBatch,
        selector::Selector,
        slices::Pace,
    },
};

/// The heap that a set takes with the first nodes of its maps, and that the progress of a watch
/// adds.
const SET_BYTES: usize = 2_560;

const PROGRESS_BYTES: usize = 32;

/// The steps that a set takes without waiting for a turn, after a time without work.
const FREE_STEPS: usize = 32;

/// A message counts as one more step for every this many bytes, and a request as so many steps.
const BYTES_PER_STEP: usize = 4_096;
const REQUEST_STEPS: usize = 2;

/// A message of a watch in a set.
#[derive(Debug, Clone)]
pub enum WatchSetMessage {
    /// The revisions that were waiting, in order: at least one, and as many as suit one message.
    Changes(Vec<WatchEventBatch>),
    /// Anything but changes. Unless it reports progress, the watch has left the set.
    Other(WatchMessage),
}

/// One step of work, with the message that it has produced; pending if there is nothing to do.
type Step = Poll<Option<(i64, WatchSetMessage)>>;

/// Running watches, by ids that their owner chooses; they end when it is dropped.
pub struct WatchSet {
    hub: Arc<WatchHub>,
    inbox: Arc<Inbox>,
    members: BTreeMap<i64, Member>,
    /// `None` if the owner checks permissions itself.
    permits: Option<WatchPermits>,
    /// The client of the newest watch.
    client: Option<Arc<WatchClient>>,
    catch_up: CatchUp,
    outgoing: Outgoing,
    progress: ProgressTimer,
    /// The starts that the hub may not have reached, with their watches.
    future_starts: BTreeSet<(u64, i64)>,
    /// The interruptions of the hub that were noticed.
    interruptions: u64,
    sweep: Option<Sweep>,
    pace: Pace,
    /// Runs while its client is beyond the bytes that its roles may use.
    pause: Option<Pin<Box<Sleep>>>,
    /// Whether the owner has handled a request since the last poll.
    had_request: bool,
    /// Inbox, catching up and sweep take turns; this one had the last.
    source: u8,
}

/// One watch.
struct Member {
    selector: Arc<Selector>,
    /// `None` while it is behind.
    subscription: Option<Subscription>,
    /// All earlier changes were returned, or are in the slice of [`CatchUp`].
    next_revision: u64,
    caller: Caller,
    /// The [generation](WatchPermits::generation) in which `caller` was checked.
    generation: u32,
    /// See [`WatchRequest::catch_up_when_slow`].
    catches_up: bool,
    registration: u64,
    progress: ProgressSchedule,
}

/// A pass over all watches.
struct Sweep {
    next_id: i64,
    /// Whether another change came meanwhile. To start anew at once might never reach the last.
    repeats: bool,
}

impl WatchSet {
    pub(crate) fn new(hub: Arc<WatchHub>, permits: Option<WatchPermits>) -> Self {
        hub.in_flight().add_watch_bytes(SET_BYTES);
        Self {
            inbox: hub.registry().add_set(),
            interruptions: hub.interruptions(),
            hub,
            members: BTreeMap::new(),
            permits,
            client: None,
            catch_up: CatchUp::new(),
            outgoing: Outgoing::NotCopied,
            progress: ProgressTimer::new(),
            future_starts: BTreeSet::new(),
            sweep: None,
            pace: Pace::new(FREE_STEPS),
            pause: None,
            had_request: false,
            source: 0,
        }
    }

    /// Starts a watch of a caller that was authorized just now, in place of any with that id.
    /// Returns its first revision. If it starts at the present, it subscribes at once.
    pub(crate) fn insert(
        &mut self,
        id: i64,
        request: &WatchRequest,
        (caller, account): (Caller, Arc<Account>),
        address: SocketAddr,
    ) -> Result<u64, ServiceError> {
        let selector = self.hub.selector(request)?;
        let mut progress = ProgressSchedule::new(request.progress_interval);
        self.hub.in_flight().reserve_watch_bytes(watch_bytes(&progress))?;
        self.remove(id);
        self.progress.start(id, &mut progress);
        self.client.take_if(|last| last.account.key != account.key || last.address != address);
        let client = WatchClient { account, address };
        let client = Arc::clone(self.client.get_or_insert_with(|| Arc::new(client)));
        let member = Member {
            registration: self.hub.registry().add(client, Arc::clone(&selector)),
            selector,
            subscription: None,
            next_revision: request.from_revision,
            caller,
            generation: self.permits.as_ref().map_or(0, WatchPermits::generation),
            catches_up: request.catch_up_when_slow,
            progress,
        };
        self.members.insert(id, member);
        let first_revision = self.subscribe(id, request.from_revision);
        if self.members[&id].subscription.is_none() {
            self.catch_up.insert(id);
        }
        Ok(first_revision)
    }

    /// Ends a watch without a message; returns whether it existed.
    pub fn remove(&mut self, id: i64) -> bool {
        let Some(member) = self.members.remove(&id) else { return false };
        self.catch_up.remove(id);
        self.outgoing.remove(id);
        self.progress.stop(id, &member.progress);
        self.future_starts.remove(&(member.next_revision, id));
        member.release(&self.hub, WatchAddress { inbox: &self.inbox, id });
        true
    }

    /// Whether no watch is running.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Whether all watches have returned all changes up to `revision`, which must come from an
    /// earlier call of [`Service::watched_revision`](crate::Service::watched_revision).
    #[must_use]
    pub fn has_returned(&self, revision: u64) -> bool {
        // The order matters: every watch with a change up to `revision` was in the inbox before the
        // hub reported that revision, so an empty inbox now proves that they were returned.
        self.inbox.is_empty()
            && self.catch_up.is_empty()
            && !self.outgoing.is_waiting()
            && self.sweep.is_none()
            && self.interruptions == self.hub.interruptions()
            && self.future_starts.last().is_none_or(|(start, _id)| revision + 1 >= *start)
    }

    /// Ready while the owner may handle a request for this set, so that a flood of them leaves time
    /// for other tasks. It reports each with [`Self::count_request`].
    pub fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.pace.poll(context, self.hub.slices())
    }

    /// See [`Self::poll_turn`].
    pub const fn count_request(&mut self) {
        self.pace.spend(REQUEST_STEPS);
        self.had_request = true;
    }

    /// The next message of any watch, with the id of that watch.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<(i64, WatchSetMessage)> {
        let had_request = std::mem::take(&mut self.had_request);
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(context));
            self.pause = None;
        }
        loop {
            if let Some(message) = ready!(self.poll_outgoing(context)) {
                return Poll::Ready(message);
            }
            ready!(self.poll_turn(context));
            self.notice_changes();
            if let Some(id) = self.progress.poll_due(context)
                && let Some(member) = self.members.get_mut(&id)
            {
                member.progress.is_due = true;
                self.inbox.push(id);
            }
            let Poll::Ready(message) = self.step(context) else {
                if !had_request {
                    self.pace.rest();
                }
                return Poll::Pending;
            };
            self.pace.spend(1);
            match message {
                Some((id, WatchSetMessage::Changes(revisions))) => {
                    let bytes: usize = revisions.iter().map(WatchEventBatch::bytes).sum();
                    self.pace.spend(bytes / BYTES_PER_STEP);
                    let pause = self.client.as_ref().and_then(|it| it.account.sending_pause());
                    self.pause = pause.map(|pause| Box::pin(sleep(pause)));
                    if let Some(revisions) = self.unless_copy_is_large(id, revisions, bytes) {
                        return Poll::Ready((id, WatchSetMessage::Changes(revisions)));
                    }
                }
                Some(other) => return Poll::Ready(other),
                None => {}
            }
        }
    }

    /// Starts a sweep after a change that may end any watch.
    fn notice_changes(&mut self) {
        let interruptions = self.hub.interruptions();
        let is_interrupted =
            std::mem::replace(&mut self.interruptions, interruptions) != interruptions;
        if self.permits.as_mut().is_some_and(WatchPermits::notice_change) || is_interrupted {
            match &mut self.sweep {
                Some(sweep) => sweep.repeats = true,
                None => self.sweep = Some(Sweep { next_id: i64::MIN, repeats: false }),
            }
        }
    }

    fn step(&mut self, context: &mut Context<'_>) -> Step {
        const SOURCES: u8 = 3;
        for _ in 0..SOURCES {
            self.source = (self.source + 1) % SOURCES;
            let step = match self.source {
                0 => self.inbox.poll_next(context).map(|id| self.serve(id?)),
                1 => self.poll_catch_up(context),
                _ => self.next_of_sweep().map(|id| self.serve(id?)),
            };
            if step.is_ready() {
                return step;
            }
        }
        Poll::Pending
    }

    /// The next watch of the sweep; `None` at its end, and pending without one.
    fn next_of_sweep(&mut self) -> Poll<Option<i64>> {
        let Some(Sweep { next_id, repeats }) = self.sweep.take() else { return Poll::Pending };
        let id = self.members.range(next_id..).next().map(|(id, _member)| *id);
        self.sweep = match id.and_then(|id| id.checked_add(1)) {
            Some(next_id) => Some(Sweep { next_id, repeats }),
            None => repeats.then_some(Sweep { next_id: i64::MIN, repeats: false }),
        };
        Poll::Ready(id)
    }

    /// The next message of a watch, apart from past changes. Afterwards the watch has ended, or it
    /// is in the inbox, behind, or waiting in its group. It does no harm to serve one needlessly.
    fn serve(&mut self, id: i64) -> Option<(i64, WatchSetMessage)> {
        let message = self.end_if_not_permitted(id).or_else(|| self.read_queue(id))?;
        Some((id, message))
    }

    fn read_queue(&mut self, id: i64) -> Option<WatchSetMessage> {
        let member = self.members.get_mut(&id).filter(|_member| !self.catch_up.is_at(id))?;
        let Some(Subscription { group, cursor }) = &mut member.subscription else {
            self.catch_up.insert(id);
            return None;
        };
        // The order matters: what the hub did before these two is in the queue.
        let (dispatched, interruption) = (self.hub.dispatched_revision(), group.interruption());
        let mut from_revision = member.next_revision;
        planted!(self.hub.buggify(), WatchIgnoresStart, from_revision = 0);
        let watch = WatchAddress { inbox: &self.inbox, id };
        let taken = group.queue().take(cursor, from_revision, watch);
        let (revisions, has_more) = match taken {
            Taken::Revisions { revisions, has_more } => (revisions, has_more),
            Taken::Evicted { revision } => return self.handle_eviction(id, revision),
        };
        if let Some(last) = revisions.last() {
            self.future_starts.remove(&(member.next_revision, id));
            member.next_revision = member.next_revision.max(last.revision() + 1);
            if has_more || interruption.is_some() || member.progress.is_due {
                self.inbox.push(id);
            }
            return Some(WatchSetMessage::Changes(revisions));
        }
        let next_revision = member.next_revision;
        match interruption {
            // A watch that starts at the compaction revision or later has missed nothing.
            Some(WatchEnd::Compacted { compact_revision }) if next_revision >= compact_revision => {
                self.fall_behind(id, next_revision);
                None
            }
            // Each watch then loads its own values, so only those end that need a lost one, or too many.
            Some(WatchEnd::Cancelled {
                reason: CancelReason::ValueUnreadable | CancelReason::TooLarge,
                resume_revision,
            }) => {
                self.fall_behind(id, resume_revision.max(next_revision));
                None
            }
            Some(WatchEnd::Cancelled { reason, resume_revision }) => {
                let resume_revision = resume_revision.max(next_revision);
                Some(self.end(id, WatchEnd::Cancelled { reason, resume_revision }))
            }
            Some(end) => Some(self.end(id, end)),
            None if member.progress.is_due => {
                self.progress.start(id, &mut member.progress);
                let progress = WatchMessage::Progress { revision: dispatched };
                (dispatched + 1 >= next_revision).then_some(WatchSetMessage::Other(progress))
            }
            None => None,
        }
    }

    /// Lets a watch that has missed `revision` read from the store, or cancels it.
    fn handle_eviction(&mut self, id: i64, revision: u64) -> Option<WatchSetMessage> {
        let Member { next_revision, catches_up, .. } = *self.members.get(&id)?;
        if revision < next_revision {
            // It lies before the start of the watch, so the owner was not too slow.
            self.fall_behind(id, next_revision);
        } else if catches_up {
            let mut resume_at = revision;
            planted!(self.hub.buggify(), LoseSlowWatch, resume_at += 1);
            self.fall_behind(id, resume_at);
        } else {
            let reason = CancelReason::Slow;
            return Some(self.end(id, WatchEnd::Cancelled { reason, resume_revision: revision }));
        }
        None
    }

    /// Lets a watch join its group if it has received all changes before `next_revision` and the hub
    /// has not passed that. Returns that revision, for which 0 stands for the one after the present.
    fn subscribe(&mut self, id: i64, next_revision: u64) -> u64 {
        let Some(member) = self.members.get_mut(&id) else { return next_revision };
        let watch = WatchAddress { inbox: &self.inbox, id };
        (member.next_revision, member.subscription) =
            self.hub.subscribe(&member.selector, next_revision, watch);
        let reached = self.hub.dispatched_revision() + 1;
        if member.subscription.is_some() && member.next_revision > reached {
            // Two for each new one, so that the starts that were reached do not pile up.
            for _ in 0..2 {
                if self.future_starts.first().is_some_and(|(start, _id)| *start <= reached) {
                    self.future_starts.pop_first();
                }
            }
            self.future_starts.insert((member.next_revision, id));
        }
        member.next_revision
    }

    /// Lets a watch leave its group, and read from the store from `next_revision` on.
    fn fall_behind(&mut self, id: i64, next_revision: u64) {
        let Some(member) = self.members.get_mut(&id) else { return };
        self.future_starts.remove(&(member.next_revision, id));
        member.next_revision = next_revision;
        if let Some(subscription) = member.subscription.take() {
            self.hub.unsubscribe(&subscription, WatchAddress { inbox: &self.inbox, id });
        }
        self.catch_up.insert(id);
    }

    /// Ends a watch whose permission was revoked; drops the changes not yet returned.
    fn end_if_not_permitted(&mut self, id: i64) -> Option<WatchSetMessage> {
        let (permits, member) = (self.permits.as_ref()?, self.members.get_mut(&id)?);
        if permits.allows(&mut member.caller, &mut member.generation, &member.selector.range) {
            return None;
        }
        // The order matters, as in `read_queue`.
        let dispatched = self.hub.dispatched_revision();
        let unread = member.subscription.as_ref().and_then(|Subscription { group, cursor }| {
            let after_queue = group.interruption().is_none().then_some(dispatched + 1);
            group.queue().first_unread(cursor).or(after_queue)
        });
        let unread = unread.unwrap_or(0).max(member.next_revision);
        let resume_revision = self.catch_up.first_unreturned(id).unwrap_or(unread);
        let reason = CancelReason::NotPermitted;
        Some(self.end(id, WatchEnd::Cancelled { reason, resume_revision }))
    }

    fn end(&mut self, id: i64, end: WatchEnd) -> WatchSetMessage {
        self.remove(id);
        WatchSetMessage::Other(end.into())
    }
}

impl Member {
    /// Gives back what the watch has outside of its set.
    fn release(self, hub: &WatchHub, watch: WatchAddress<'_>) {
        if let Some(subscription) = &self.subscription {
            hub.unsubscribe(subscription, watch);
        }
        hub.registry().remove(self.registration);
        hub.in_flight().release_watch_bytes(watch_bytes(&self.progress));
    }
}

const fn watch_bytes(progress: &ProgressSchedule) -> usize {
    if progress.is_wanted() { WATCH_BYTES + PROGRESS_BYTES } else { WATCH_BYTES }
}

impl Drop for WatchSet {
    fn drop(&mut self) {
        self.hub.registry().remove_set(&self.inbox);
        self.hub.in_flight().release_watch_bytes(SET_BYTES);
        let (hub, inbox) = (Arc::clone(&self.hub), Arc::clone(&self.inbox));
        let releases = std::mem::take(&mut self.members)
            .into_iter()
            .map(move |(id, member)| member.release(&hub, WatchAddress { inbox: &inbox, id }));
        if releases.len() <= FREE_STEPS {
            releases.for_each(drop);
        } else {
            self.hub.slices().push(releases);
        }
    }
}
