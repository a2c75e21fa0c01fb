//! The memory for large revisions, which is reserved before it is taken.
//!
//! One revision can have gigabytes of previous values, and many watches may want it at once. Those
//! that are behind share one loaded copy if they ask for the same. An owner that copies a message
//! into its connection reserves that too, from a second budget, so that it never waits for itself.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use mainstay_kv::KeyRange;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::watch::{revision::SharedRevisionChanges, selector::Selector};

/// Less than this needs no reservation.
pub(crate) const LARGE_BYTES: usize = 1024 * 1024;

/// The longest wait for memory: longer than a client that does not read keeps its connection.
const WAIT_MAX: Duration = Duration::from_secs(120);

/// Bytes that are reserved. Waiters form no queue, because the first might belong to a connection
/// that is not polled.
#[derive(Debug, Default)]
pub(crate) struct MemoryBudget {
    used: AtomicUsize,
    changed: Notify,
}

/// Bytes of a budget, released when dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    budget: Arc<MemoryBudget>,
    bytes: usize,
}

impl MemoryBudget {
    /// Waits until `bytes` fit into `max`; more than that fit alone. `None` after too long.
    pub(crate) async fn reserve(self: Arc<Self>, bytes: usize, max: usize) -> Option<Reservation> {
        self.wait_for(|| self.try_reserve(bytes, max)).await
    }

    fn try_reserve(self: &Arc<Self>, bytes: usize, max: usize) -> Option<Reservation> {
        let add = |used| (used == 0 || used + bytes <= max).then_some(used + bytes);
        self.used.fetch_update(Ordering::AcqRel, Ordering::Acquire, add).ok()?;
        Some(Reservation { budget: Arc::clone(self), bytes })
    }

    async fn wait_for<T>(&self, mut attempt: impl FnMut() -> Option<T>) -> Option<T> {
        let attempts = async {
            loop {
                let changed = self.changed.notified();
                match attempt() {
                    Some(found) => return found,
                    None => changed.await,
                }
            }
        };
        mainstay_world::timeout(WAIT_MAX, attempts).await.ok()
    }
}

impl Reservation {
    /// Replaces an estimate by what is needed, without waiting.
    pub(crate) fn correct(&mut self, bytes: usize) {
        self.budget.used.fetch_add(bytes, Ordering::AcqRel);
        self.budget.used.fetch_sub(std::mem::replace(&mut self.bytes, bytes), Ordering::AcqRel);
        self.budget.changed.notify_waiters();
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.correct(0);
    }
}

/// The large past revisions that watches hold.
#[derive(Debug, Default)]
pub(crate) struct LargeRevisions {
    budget: Arc<MemoryBudget>,
    loaded: Mutex<Vec<Loaded>>,
}

#[derive(Debug)]
struct Loaded {
    /// The revision, and what its watches ask for: the keys, and whether previous pairs.
    request: (u64, KeyRange, bool),
    changes: Weak<SharedRevisionChanges>,
}

/// How a watch gets a large revision.
pub(crate) enum LargeRevision {
    /// Another watch has it.
    Shared(Arc<SharedRevisionChanges>),
    /// It may load it.
    Reserved(Reservation),
}

impl LargeRevisions {
    /// Waits until an equal watch has loaded `revision`, or `bytes` fit into `max`; `None` after
    /// too long.
    pub(crate) async fn share_or_reserve(
        &self,
        selector: &Selector,
        revision: u64,
        (bytes, max): (usize, usize),
    ) -> Option<LargeRevision> {
        let request = (revision, selector.range.clone(), selector.previous);
        let shared = || {
            let loaded = self.loaded.lock();
            loaded.iter().filter(|it| it.request == request).find_map(|it| it.changes.upgrade())
        };
        let reserved = || self.budget.try_reserve(bytes, max).map(LargeRevision::Reserved);
        self.budget.wait_for(|| shared().map(LargeRevision::Shared).or_else(reserved)).await
    }

    /// Offers a loaded revision to equal watches; its memory stays reserved while one holds it.
    pub(crate) fn offer(
        &self,
        selector: &Selector,
        changes: &Arc<SharedRevisionChanges>,
        reservation: Reservation,
    ) {
        changes.keep(reservation);
        let request = (changes.changes().revision, selector.range.clone(), selector.previous);
        let mut loaded = self.loaded.lock();
        loaded.retain(|it| it.changes.strong_count() > 0);
        loaded.push(Loaded { request, changes: Arc::downgrade(changes) });
        self.budget.changed.notify_waiters();
    }
}
