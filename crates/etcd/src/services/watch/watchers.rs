//! The ids of the watchers of one stream, and the options for their messages.

use std::collections::BTreeMap;

/// The options of a watcher for its messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WatcherOptions {
    /// Events include the previous pair.
    pub(crate) previous: bool,
    /// Large revisions may be split.
    pub(crate) fragment: bool,
    /// It takes progress events.
    pub(crate) progress: bool,
}

/// The watchers of one stream.
#[derive(Default)]
pub(crate) struct StreamWatchers {
    by_id: BTreeMap<i64, WatcherOptions>,
    next_id: i64,
}

impl StreamWatchers {
    /// The id for a new watcher: the requested one, or the next free one if that is 0. `None` if
    /// the requested id is in use.
    pub(crate) fn id_for(&mut self, wanted: i64) -> Option<i64> {
        if wanted != 0 {
            return (!self.by_id.contains_key(&wanted)).then_some(wanted);
        }
        while self.by_id.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        Some(self.next_id - 1)
    }

    /// Adds a watcher with an unused id.
    pub(crate) fn insert(&mut self, id: i64, options: WatcherOptions) {
        self.by_id.insert(id, options);
    }

    /// Makes the id of a watcher free.
    pub(crate) fn remove(&mut self, id: i64) {
        self.by_id.remove(&id);
    }

    /// The options of a watcher.
    pub(crate) fn options(&self, id: i64) -> Option<WatcherOptions> {
        self.by_id.get(&id).copied()
    }
}
