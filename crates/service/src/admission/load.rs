//! The load of a node, as operators see it.

use crate::admission::stats::LimitCounts;

/// The load of a node, and what its limits have done since it started.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Load {
    /// One entry for every limit.
    pub limits: Vec<LimitCounts>,
    /// Linearizable reads.
    pub reads: Compartment,
    /// Writes that are not urgent.
    pub writes: Compartment,
    /// Requests that were admitted; a batch of keep-alives is one.
    pub admitted: u64,
    /// Those of them that took the urgent lane.
    pub urgent: u64,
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
pub struct Compartment {
    /// The slots that running requests hold.
    pub running: u64,
    /// The requests that wait for a slot.
    pub waiting: u64,
    /// The present number of slots.
    pub places: u64,
    /// The clients whose requests run or wait.
    pub clients: u64,
}
