//! The groups of equal watches that are up to date. The hub knows only these, not their watches.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use mainstay_kv::KeyRange;
use parking_lot::{Mutex, MutexGuard};

use crate::watch::{
    WatchEnd,
    inbox::WatchAddress,
    index::WatchIndex,
    queue::{Cursor, SharedQueue},
    selector::Selector,
};

/// Equal watches, and the changes that wait for them.
#[derive(Debug)]
pub(crate) struct WatchGroup {
    id: u64,
    pub(crate) selector: Arc<Selector>,
    interruption: Arc<OnceLock<WatchEnd>>,
    queue: Mutex<SharedQueue>,
}

impl WatchGroup {
    /// Why nothing follows the changes that are queued, if that is so.
    pub(crate) fn interruption(&self) -> Option<WatchEnd> {
        self.interruption.get().copied()
    }

    pub(crate) fn queue(&self) -> MutexGuard<'_, SharedQueue> {
        self.queue.lock()
    }
}

/// The place of a watch in its group.
#[derive(Debug)]
pub(crate) struct Subscription {
    pub(crate) group: Arc<WatchGroup>,
    pub(crate) cursor: Cursor,
}

/// All groups that have a member.
#[derive(Debug, Default)]
pub(crate) struct WatchGroups {
    by_id: BTreeMap<u64, Arc<WatchGroup>>,
    pub(crate) index: WatchIndex,
    next_id: u64,
    /// Shared by the groups since the last interruption, so that one write ends them all.
    interruption: Arc<OnceLock<WatchEnd>>,
    /// The members of all groups.
    members: usize,
}

impl WatchGroups {
    pub(crate) const fn members(&self) -> usize {
        self.members
    }

    /// A group, unless it is removed or interrupted.
    pub(crate) fn get(&self, id: u64) -> Option<&Arc<WatchGroup>> {
        self.by_id.get(&id).filter(|group| group.interruption().is_none())
    }

    /// Whether a group that includes `key` wants previous pairs.
    pub(crate) fn wants_previous(&self, key: &Bytes) -> bool {
        let mut wants = false;
        self.index.watching(key, None, usize::MAX, &mut |id| {
            wants = wants || self.get(id).is_some_and(|group| group.selector.previous);
        });
        wants
    }

    /// The group with this range and these [options](Selector::options).
    pub(crate) fn find(&self, range: &KeyRange, options: [bool; 3]) -> Option<&Arc<WatchGroup>> {
        let groups = self.index.ids_of(range).into_iter();
        groups.filter_map(|id| self.get(id)).find(|group| group.selector.options() == options)
    }

    /// Adds a watch to the group for `selector`, which is created if there is none.
    pub(crate) fn join(
        &mut self,
        selector: &Arc<Selector>,
        watch: WatchAddress<'_>,
    ) -> Subscription {
        let found = self.find(&selector.range, selector.options()).map(Arc::clone);
        let group = found.unwrap_or_else(|| {
            self.next_id += 1;
            let group = Arc::new(WatchGroup {
                id: self.next_id,
                selector: Arc::clone(selector),
                interruption: Arc::clone(&self.interruption),
                queue: Mutex::default(),
            });
            self.index.insert(&selector.range, group.id);
            self.by_id.insert(group.id, Arc::clone(&group));
            group
        });
        let cursor = group.queue().join(watch);
        self.members += 1;
        Subscription { group, cursor }
    }

    pub(crate) fn leave(&mut self, subscription: &Subscription, watch: WatchAddress<'_>) {
        let Subscription { group, cursor } = subscription;
        if group.queue().leave(cursor, watch) {
            self.count_leavers(group, 1);
        }
    }

    /// Notes that members have left `group` or were evicted, and removes it after the last.
    pub(crate) fn count_leavers(&mut self, group: &WatchGroup, leavers: usize) {
        self.members -= leavers;
        if group.queue().members() == 0 {
            self.by_id.remove(&group.id);
            self.index.remove(&group.selector.range, group.id);
        }
    }

    /// Ends all present groups after their queued changes. Each stays until its watches have left.
    pub(crate) fn interrupt(&mut self, end: WatchEnd) {
        std::mem::take(&mut self.interruption).get_or_init(|| end);
    }
}
