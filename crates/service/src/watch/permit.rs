//! The permission of a running watch; the watch ends when it is revoked.
//!
//! A watch checks before every message that it returns whether permissions have changed, so it
//! returns nothing that was written after this node applied the revocation.

use std::{
    fmt,
    sync::{Arc, Weak},
};

use mainstay_kv::KeyRange;
use tokio::sync::watch;

use crate::{
    auth::{
        authorizer::{Authorizer, Caller},
        rules::Access,
    },
    watch::{hub::WatchHub, registry::WatcherRegistration},
};

/// The authorization of a running watch, checked again when permissions change.
pub(crate) struct WatchPermit {
    authorizer: Arc<Authorizer>,
    caller: Caller,
    /// Subscribed before `caller` was checked.
    changes: watch::Receiver<u64>,
    _registration: WatcherRegistration,
}

impl WatchPermit {
    pub(crate) const fn new(
        authorizer: Arc<Authorizer>,
        caller: Caller,
        changes: watch::Receiver<u64>,
        registration: WatcherRegistration,
    ) -> Self {
        Self { authorizer, caller, changes, _registration: registration }
    }

    /// Whether the watch may continue to read `range`.
    pub(crate) fn allows(&mut self, range: &KeyRange) -> bool {
        // An atomic load. It fails once consensus has ended, but then the watch ends anyway.
        if !self.changes.has_changed().unwrap_or(false) {
            return true;
        }
        self.changes.mark_unchanged();
        match self.authorizer.reauthorize(&self.caller, Access::Read(range)) {
            Some(caller) => {
                self.caller = caller;
                true
            }
            None => {
                // Keep the change marked, so that later calls are refused, too.
                self.changes.mark_changed();
                false
            }
        }
    }
}

impl fmt::Debug for WatchPermit {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("WatchPermit").field("caller", &self.caller).finish_non_exhaustive()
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
