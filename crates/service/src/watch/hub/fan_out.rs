//! The way of one revision to its watches: look up their groups, queue it for each, wake them.
//!
//! Each stage may concern a million events, groups or watches, so each can stop and continue.

use std::{collections::BTreeMap, sync::Arc};

use crate::watch::{
    group::WatchGroups,
    hub::WatchHub,
    inbox::Waiters,
    interval_tree::Interval,
    revision::{SharedRevisionChanges, WatchEventBatch},
};

/// The work after which other tasks run, in units of waking a watch whose set is awake.
const SLICE_COST: usize = 16 * 1_024;
/// Looking up an event, and each group that it finds.
const LOOK_UP_COST: usize = 4;
const QUEUE_COST: usize = 8;
/// Waking a set, which then sends a message.
const SET_COST: usize = 16;

/// What is left of a slice of the hub's work.
pub(super) struct Budget(usize);

impl Budget {
    pub(super) const fn new() -> Self {
        Self(SLICE_COST)
    }

    const fn spend(&mut self, cost: usize) {
        self.0 = self.0.saturating_sub(cost);
    }
}

/// A revision that is being dispatched.
pub(super) struct RevisionFanOut {
    revision: Arc<SharedRevisionChanges>,
    /// The next event to look up, and the range after which its look-up continues.
    next_event: usize,
    after: Option<Interval>,
    /// The groups for which it is not queued yet, with the indexes of their events.
    deliveries: BTreeMap<u64, Vec<usize>>,
    /// The watches of the last group that are not woken yet, and the set of the last that was.
    waiters: Waiters,
    woken_set: Option<u64>,
    /// The watches for which it is queued.
    pub(super) watches: usize,
}

impl RevisionFanOut {
    pub(super) fn new(revision: Arc<SharedRevisionChanges>) -> Self {
        Self {
            revision,
            next_event: 0,
            after: None,
            deliveries: BTreeMap::new(),
            waiters: Waiters::default(),
            woken_set: None,
            watches: 0,
        }
    }

    pub(super) fn revision(&self) -> u64 {
        self.revision.changes().revision
    }

    /// Continues as far as the budget allows; returns whether all watches are woken.
    pub(super) fn advance(
        &mut self,
        hub: &WatchHub,
        groups: &mut WatchGroups,
        budget: &mut Budget,
    ) -> bool {
        while budget.0 > 0 {
            if self.next_event < self.revision.changes().events.len() {
                self.look_up(groups, budget);
            } else if let Some(set) = self.waiters.wake_next() {
                let is_awake = self.woken_set.replace(set) == Some(set);
                budget.spend(if is_awake { 1 } else { SET_COST });
            } else if let Some((id, events)) = self.deliveries.pop_first() {
                self.queue(hub, groups, id, events);
                budget.spend(QUEUE_COST);
            } else {
                return true;
            }
        }
        false
    }

    fn look_up(&mut self, groups: &WatchGroups, budget: &mut Budget) {
        let (at, after) = (self.next_event, self.after.take());
        let event = &self.revision.changes().events[at];
        let ranges_max = budget.0.div_ceil(LOOK_UP_COST);
        budget.spend(LOOK_UP_COST);
        let mut found = |id| {
            budget.spend(LOOK_UP_COST);
            if groups.get(id).is_some_and(|group| group.selector.passes(event)) {
                self.deliveries.entry(id).or_default().push(at);
            }
        };
        self.after = groups.index.watching(&event.pair.key, after.as_ref(), ranges_max, &mut found);
        self.next_event += usize::from(self.after.is_none());
    }

    fn queue(&mut self, hub: &WatchHub, groups: &mut WatchGroups, id: u64, events: Vec<usize>) {
        let Some(group) = groups.get(id).map(Arc::clone) else { return };
        let changes = WatchEventBatch::new(&self.revision, events.into_iter());
        let mut queue = group.queue();
        let members = queue.members();
        self.waiters = queue.push(changes, hub.queue_bounds());
        let evicted = members - queue.members();
        drop(queue);
        self.watches += members - evicted;
        if evicted > 0 {
            hub.count_slow(evicted);
            groups.count_leavers(&group, evicted);
        }
    }
}
