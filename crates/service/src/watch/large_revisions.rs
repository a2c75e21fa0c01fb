//! Shares a large past revision among the watches that are behind and ask for the same of it, so that
//! it is loaded and held in memory once.

use std::sync::{Arc, Weak};

use mainstay_kv::KeyRange;
use parking_lot::Mutex;

use crate::watch::{
    memory::{MemoryBudget, Reservation},
    revision::SharedRevisionChanges,
    selector::Selector,
};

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
