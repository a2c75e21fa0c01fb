//! The load of a node, and how often each limit has delayed or refused a request.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use crate::error::{
    ServiceError,
    limit::{LIMITS, Limit, RETRY_AFTER},
};

/// The load of a node, and what its limits have done since it started.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AdmissionLoad {
    /// One entry for every limit.
    pub limits: Vec<LimitCounts>,
    /// Linearizable reads.
    pub reads: QueueLoad,
    /// Writes that are not urgent.
    pub writes: QueueLoad,
    /// Requests that were admitted; a batch of keep-alives is one.
    pub admitted: u64,
    /// Those of them that took the urgent lane.
    pub urgent: u64,
    /// Writes that the store refused for a limit of their user or of its role.
    pub refused_by_user_limits: u64,
    /// Linearizable reads that were served from this node's copy instead.
    pub degraded: u64,
    /// The memory account: the process, and the writes and responses under way.
    pub memory_bytes: u64,
    /// Its limit, if one is set or the system reports one.
    pub memory_bytes_max: Option<u64>,
    /// Spans that were dropped because the buffer of uncollected spans was full.
    pub spans_dropped: u64,
}

/// The fair queue of one kind of request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QueueLoad {
    /// The slots that running requests hold.
    pub running: u64,
    /// The requests that wait for a slot.
    pub waiting: u64,
    /// The present number of slots.
    pub slots: u64,
    /// The clients whose requests run or wait.
    pub clients: u64,
}

/// How often a limit has acted since the node started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LimitCounts {
    /// See [`Limit::name`].
    pub limit: &'static str,
    /// Whether an operator has set it for clients.
    pub is_rate: bool,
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
    pub(crate) fn refuse(&self, limit: Limit) -> ServiceError {
        self.refuse_for(limit, None, RETRY_AFTER)
    }

    /// As [`Self::refuse`], with the user or prefix and the time to retry.
    pub(crate) fn refuse_for(
        &self,
        limit: Limit,
        of: Option<Arc<str>>,
        retry_after: Duration,
    ) -> ServiceError {
        self.refused[limit as usize].fetch_add(1, Relaxed);
        ServiceError::Overloaded { limit, of, client: None, retry_after }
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
            is_rate: Limit::RATES.iter().any(|rate| *rate as usize == at),
            refused: self.refused[at].load(Relaxed),
            observed: self.observed[at].load(Relaxed),
            delayed: self.delayed[at].load(Relaxed),
        };
        (0..LIMITS.len()).map(counts).collect()
    }
}
