//! How the hub tells a set which of its watches have something new.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    task::{Context, Poll, Waker},
};

use parking_lot::Mutex;

/// The capacity that an empty inbox keeps.
const KEPT_IDS_MAX: usize = 256;

/// The watches of one set that may have a message, in the order in which they are served.
#[derive(Debug)]
pub(crate) struct Inbox {
    /// The number of the set on this node.
    pub(crate) set: u64,
    state: Mutex<InboxState>,
}

#[derive(Debug, Default)]
struct InboxState {
    ids: VecDeque<i64>,
    is_notified: bool,
    waker: Option<Waker>,
}

impl Inbox {
    pub(crate) fn new(set: u64) -> Self {
        Self { set, state: Mutex::default() }
    }

    pub(crate) fn push(&self, id: i64) {
        self.wake_after(|state| state.ids.push_back(id));
    }

    /// Wakes the set without naming a watch, so that it checks what concerns all of them.
    pub(crate) fn notify(&self) {
        self.wake_after(|state| state.is_notified = true);
    }

    /// The next watch; `None` after [`Self::notify`].
    pub(crate) fn poll_next(&self, context: &Context<'_>) -> Poll<Option<i64>> {
        let mut state = self.state.lock();
        let id = state.ids.pop_front();
        if std::mem::take(&mut state.is_notified) || id.is_some() {
            return Poll::Ready(id);
        }
        state.ids.shrink_to(KEPT_IDS_MAX);
        if !state.waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
            state.waker = Some(context.waker().clone());
        }
        Poll::Pending
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.state.lock().ids.is_empty()
    }

    fn wake_after(&self, change: impl FnOnce(&mut InboxState)) {
        let mut state = self.state.lock();
        change(&mut state);
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// A watch, by the inbox of its set and its id there.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WatchAddress<'a> {
    pub(crate) inbox: &'a Arc<Inbox>,
    pub(crate) id: i64,
}

impl WatchAddress<'_> {
    fn key(self) -> (u64, i64) {
        (self.inbox.set, self.id)
    }
}

/// The watches that wait for the next revision of a group. Each is woken once, so one that does not
/// read costs nothing for later revisions.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    /// Most groups have one watch, for which a map would be the largest allocation.
    first: Option<((u64, i64), Arc<Inbox>)>,
    /// Ordered by set, so that the messages of a stream are ready together.
    others: BTreeMap<(u64, i64), Arc<Inbox>>,
}

impl Waiters {
    /// Adds a watch unless it waits already.
    pub(crate) fn insert(&mut self, watch: WatchAddress<'_>) {
        match &self.first {
            Some((key, _inbox)) if *key == watch.key() => {}
            None if self.others.is_empty() => {
                self.first = Some((watch.key(), Arc::clone(watch.inbox)));
            }
            _ => {
                self.others.insert(watch.key(), Arc::clone(watch.inbox));
            }
        }
    }

    pub(crate) fn remove(&mut self, watch: WatchAddress<'_>) {
        if self.first.take_if(|(key, _inbox)| *key == watch.key()).is_none() {
            self.others.remove(&watch.key());
        }
    }

    /// Wakes and removes a watch; returns the number of its set, or `None` if none is left.
    pub(crate) fn wake_next(&mut self) -> Option<u64> {
        let ((set, id), inbox) = self.first.take().or_else(|| self.others.pop_first())?;
        inbox.push(id);
        Some(set)
    }
}
