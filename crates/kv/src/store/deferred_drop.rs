//! Freeing a discarded store in steps: returning gigabytes to the allocator at once blocks a thread
//! for seconds.

use crate::store::Store;

/// A discarded store that is being freed; made by [`Store::into_deferred_drop`].
#[derive(Debug)]
pub struct DeferredDrop(Store);

impl Store {
    /// Discards the store, to be freed in steps.
    #[must_use = "dropping it frees the whole store at once"]
    pub const fn into_deferred_drop(self) -> DeferredDrop {
        DeferredDrop(self)
    }
}

impl DeferredDrop {
    /// Frees about `rows_max` versions, leases, sessions and idempotency keys; returns whether
    /// there are more.
    pub fn free_next(&mut self, rows_max: usize) -> bool {
        let Store { keyspace, leases, sessions, idempotency, .. } = &mut self.0;
        let mut freed = 0;
        while freed < rows_max {
            let rows = keyspace.log.drop_chunk()
                + leases.drop_last()
                + sessions.drop_last()
                + idempotency.drop_last();
            if rows == 0 {
                return false;
            }
            freed += rows;
        }
        true
    }
}
