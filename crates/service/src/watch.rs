//! Watches: what they ask for, what they return, and a single one as its owner holds it.
//!
//! ```text
//! feed ──> hub ──> queue of each group of equal watches ──> set of an owner ──> connection
//!                                            store ──> (watches that are behind) ──^
//! ```
//!
//! A watch that starts in the past reads changes from the store, slice by slice, until it has
//! caught up. Then it joins the [group] of equal watches, into whose queue the [hub] puts new
//! changes. It starts to receive at exactly the next revision after those that it has read, so no
//! change is missing or duplicated, and a slow reader of past changes delays no other watch.

pub(crate) mod change_reader;
mod cold_changes;
mod group;
pub(crate) mod hub;
mod inbox;
mod index;
mod interval_tree;
mod large_revisions;
mod memory;
pub(crate) mod permit;
mod queue;
pub(crate) mod registry;
pub(crate) mod revision;
mod selector;
pub(crate) mod set;
pub(crate) mod slices;
#[cfg(test)]
mod tests;

use std::{future::poll_fn, time::Duration};

use mainstay_kv::KeyRange;

use crate::watch::{
    revision::WatchEventBatch,
    set::{WatchSet, WatchSetMessage},
};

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
    /// A cold value of the next changes cannot be read on this node.
    ValueUnreadable,
    /// The previous values of the next revision exceed the memory that all watches have.
    TooLarge,
    /// Other watches held the memory for the next changes for too long.
    NoMemory,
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
            Self::ValueUnreadable => "value_unreadable",
            Self::TooLarge => "too_large",
            Self::NoMemory => "no_memory",
        }
    }
}

/// How a watch ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WatchEnd {
    /// Its next changes are compacted.
    Compacted { compact_revision: u64 },
    /// It was cancelled.
    Cancelled { reason: CancelReason, resume_revision: u64 },
}

impl From<WatchEnd> for WatchMessage {
    fn from(end: WatchEnd) -> Self {
        match end {
            WatchEnd::Compacted { compact_revision } => Self::Compacted { compact_revision },
            WatchEnd::Cancelled { reason, resume_revision } => {
                Self::Cancelled { reason, resume_revision }
            }
        }
    }
}

/// A running watch of an owner that has no others; it ends when dropped.
pub struct Watch {
    /// Boxed: it keeps the futures of owners small.
    set: Box<WatchSet>,
    from_revision: u64,
    /// The rest of the revisions that the set returned last.
    taken: std::vec::IntoIter<WatchEventBatch>,
}

impl Watch {
    /// The only watch of `set`.
    pub(crate) fn new(set: WatchSet, from_revision: u64) -> Self {
        Self { set: Box::new(set), from_revision, taken: Vec::new().into_iter() }
    }

    /// The first revision that this watch includes.
    #[must_use]
    pub const fn from_revision(&self) -> u64 {
        self.from_revision
    }

    /// The next message; `None` after the watch has ended. This is cancel safe.
    pub async fn next(&mut self) -> Option<WatchMessage> {
        if self.taken.as_slice().is_empty() && !self.set.is_empty() {
            match poll_fn(|context| self.set.poll_next(context)).await {
                (_id, WatchSetMessage::Changes(revisions)) => self.taken = revisions.into_iter(),
                (_id, WatchSetMessage::Other(message)) => return Some(message),
            }
        }
        self.taken.next().map(WatchMessage::Changes)
    }

    /// The next revisions that were waiting together with the last message, and suit one write.
    pub fn ready_changes(&mut self) -> impl Iterator<Item = WatchEventBatch> {
        self.taken.by_ref()
    }
}
