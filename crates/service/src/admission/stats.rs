//! Counts how often each limit has delayed or refused a request.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use crate::error::{
    DoorError,
    limit::{LIMITS, Limit, RETRY_AFTER},
};

/// How often a limit has acted since the node started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LimitCounts {
    /// See [`Limit::name`].
    pub limit: &'static str,
    /// Requests that it refused.
    pub refused: u64,
    /// Requests that it would have delayed or refused, had it been enforced for them.
    pub observed: u64,
    /// Requests that it made wait.
    pub delayed: u64,
}

/// Counts what the limits do.
#[derive(Debug, Default)]
pub(crate) struct LimitStats {
    refused: [AtomicU64; LIMITS.len()],
    observed: [AtomicU64; LIMITS.len()],
    delayed: [AtomicU64; LIMITS.len()],
}

impl LimitStats {
    /// Counts a refusal and returns its error.
    pub(crate) fn refuse(&self, limit: Limit) -> DoorError {
        self.refuse_for(limit, None, RETRY_AFTER)
    }

    /// As [`Self::refuse`], with the user or prefix and the time to retry.
    pub(crate) fn refuse_for(
        &self,
        limit: Limit,
        of: Option<Arc<str>>,
        retry_after: Duration,
    ) -> DoorError {
        self.refused[limit as usize].fetch_add(1, Relaxed);
        DoorError::Overloaded { limit, of, retry_after }
    }

    pub(crate) fn observe(&self, limit: Limit) {
        self.observed[limit as usize].fetch_add(1, Relaxed);
    }

    pub(crate) fn delay(&self, limit: Limit) {
        self.delayed[limit as usize].fetch_add(1, Relaxed);
    }

    pub(crate) fn counts(&self) -> Vec<LimitCounts> {
        let counts = |at: usize| LimitCounts {
            limit: LIMITS[at].0,
            refused: self.refused[at].load(Relaxed),
            observed: self.observed[at].load(Relaxed),
            delayed: self.delayed[at].load(Relaxed),
        };
        (0..LIMITS.len()).map(counts).collect()
    }
}
