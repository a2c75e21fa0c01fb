//! A bulkhead: bounds how many calls of one kind run at once.
//!
//! Calls that hang use up their own permits, and
//! the connections, tasks and memory behind all other calls stay available. A call that finds no
//! permit is refused at once. Nothing waits here, because a queue in front of a stuck dependency
//! only delays the refusal and holds memory meanwhile.
//!
//! The number of permits can change while calls run, for instance to follow an
//! [`AdaptiveLimit`](crate::AdaptiveLimit).

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use crate::priority::Priority;

/// A bounded number of permits, shared by all callers without a lock.
#[derive(Debug)]
pub struct Bulkhead {
    places: AtomicU32,
    /// The permits in use. It guards no other data, so relaxed ordering is sufficient.
    used: AtomicU32,
}

/// Allows one call to run; it returns to its bulkhead when it is dropped.
#[derive(Debug)]
#[must_use = "the permit is free again as soon as this value is dropped"]
pub struct BulkheadPermit<'a> {
    used: &'a AtomicU32,
}

/// All permits that the call may use are taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("all places are taken, the call was not made")]
pub struct Full;

impl Bulkhead {
    /// A bulkhead with this many permits.
    #[must_use]
    pub const fn new(places: u32) -> Self {
        Self { places: AtomicU32::new(places), used: AtomicU32::new(0) }
    }

    /// Takes a permit.
    ///
    /// # Errors
    /// [`Full`] if there is none.
    #[inline]
    pub fn enter(&self) -> Result<BulkheadPermit<'_>, Full> {
        self.enter_as(Priority::Critical)
    }

    /// Takes a permit, and leaves those reserved for higher priorities.
    ///
    /// # Errors
    /// [`Full`] if there is none.
    #[inline]
    pub fn enter_as(&self, priority: Priority) -> Result<BulkheadPermit<'_>, Full> {
        let room = priority.room(self.places.load(Relaxed));
        let one_more = |used| (used < room).then(|| used + 1);
        match self.used.try_update(Relaxed, Relaxed, one_more) {
            Ok(_previous) => Ok(BulkheadPermit { used: &self.used }),
            Err(_used) => Err(Full),
        }
    }

    /// The number of permits in use.
    #[must_use]
    pub fn used(&self) -> u32 {
        self.used.load(Relaxed)
    }

    /// Changes the number of permits. Running calls keep theirs, even if there are now fewer.
    pub fn resize(&self, places: u32) {
        self.places.store(places, Relaxed);
    }
}

impl Drop for BulkheadPermit<'_> {
    #[inline]
    fn drop(&mut self) {
        self.used.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_full_bulkhead_refuses_until_a_call_ends() {
        let bulkhead = Bulkhead::new(2);
        let first = bulkhead.enter().unwrap();
        let _second = bulkhead.enter().unwrap();
        assert_eq!(bulkhead.enter().unwrap_err(), Full);
        drop(first);
        assert!(bulkhead.enter().is_ok());
    }

    #[test]
    fn calls_that_run_keep_their_places_when_there_are_fewer() {
        let bulkhead = Bulkhead::new(2);
        let places = [bulkhead.enter().unwrap(), bulkhead.enter().unwrap()];
        bulkhead.resize(1);
        assert_eq!(bulkhead.used(), 2);
        assert!(bulkhead.enter().is_err());
        drop(places);
        assert_eq!(bulkhead.used(), 0);
        assert!(bulkhead.enter().is_ok());
    }

    proptest! {
        #[test]
        fn no_priority_uses_more_than_its_room(
            places in 0..40_u32,
            steps in proptest::collection::vec((0..4_usize, any::<bool>()), 0..200),
        ) {
            let bulkhead = Bulkhead::new(places);
            let mut held = Vec::new();
            for (priority, leaves) in steps {
                if leaves {
                    held.pop();
                    continue;
                }
                let before = bulkhead.used();
                let priority = Priority::ALL[priority];
                let entered = bulkhead.enter_as(priority);
                prop_assert_eq!(entered.is_ok(), before < priority.room(places));
                held.extend(entered);
                prop_assert_eq!(bulkhead.used() as usize, held.len());
            }
        }
    }
}
