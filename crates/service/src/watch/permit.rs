//! The permissions of running watches; a watch ends when its permission is revoked.
//!
//! A set checks before every message that it returns whether permissions have changed, so it
//! returns nothing that was written after this node applied the revocation.

use std::sync::{Arc, Weak};

use mainstay_kv::KeyRange;
use tokio::sync::watch;

use crate::{
    auth::{
        authorizer::{Authorizer, Caller},
        rules::Access,
    },
    watch::hub::WatchHub,
};

/// Checks the watches of a set again when permissions change.
pub(crate) struct WatchPermits {
    authorizer: Arc<Authorizer>,
    /// Subscribed before any watch of the set was checked.
    changes: watch::Receiver<u64>,
    /// Counts the changes that were noticed.
    generation: u32,
}

impl WatchPermits {
    pub(crate) const fn new(authorizer: Arc<Authorizer>, changes: watch::Receiver<u64>) -> Self {
        Self { authorizer, changes, generation: 0 }
    }

    /// What a watch that was authorized just now passes to [`Self::allows`].
    pub(crate) const fn generation(&self) -> u32 {
        self.generation
    }

    /// Whether permissions have changed since the last call.
    pub(crate) fn notice_change(&mut self) -> bool {
        // An atomic load. It fails once consensus has ended, but then the watches end anyway.
        let has_changed = self.changes.has_changed().unwrap_or(false);
        if has_changed {
            self.changes.mark_unchanged();
            self.generation = self.generation.wrapping_add(1);
        }
        has_changed
    }

    /// Whether a watch of `caller`, last checked in `generation`, may continue to read `range`.
    pub(crate) fn allows(
        &self,
        caller: &mut Caller,
        generation: &mut u32,
        range: &KeyRange,
    ) -> bool {
        if *generation != self.generation {
            let Some(present) = self.authorizer.reauthorize(caller, Access::Read(range)) else {
                return false;
            };
            (*caller, *generation) = (present, self.generation);
        }
        true
    }
}

/// Wakes all watches when permissions change, so that watches that have lost their permission end.
/// Ends with the hub or with consensus.
pub(crate) async fn wake_watches(hub: Weak<WatchHub>, mut changes: watch::Receiver<u64>) {
    while changes.changed().await.is_ok() {
        let Some(hub) = hub.upgrade() else { return };
        hub.wake_all();
    }
}
