//! The auth revision of the applied state, readable without the store's lock.
//!
//! Every request tests whether permissions have to be checked. While authentication is disabled,
//! this costs one atomic load.

use std::sync::atomic::{AtomicU64, Ordering};

use mainstay_kv::Store;
use tokio::sync::watch;

/// The auth revision while authentication is enabled, otherwise 0.
#[derive(Debug, Default)]
pub struct AuthRevision {
    now: AtomicU64,
    /// The same, for those who wait for a change.
    changes: watch::Sender<u64>,
}

impl AuthRevision {
    /// The auth revision; 0 while authentication is off.
    pub fn now(&self) -> u64 {
        self.now.load(Ordering::Acquire)
    }

    /// The same, to wait for changes.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Copies the value from the store, before that state is published as applied.
    pub fn note(&self, store: &Store) {
        let auth = store.auth();
        let next = if auth.is_enabled() { auth.revision() } else { 0 };
        if self.now.swap(next, Ordering::AcqRel) != next {
            self.changes.send_replace(next);
        }
    }
}
