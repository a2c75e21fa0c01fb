//! What an operator sets and sees of the door's protection, and the task that measures the node
//! for it.

use std::{sync::Weak, time::Duration};

use mainstay_consensus::{Span, StageTimes};
use mainstay_world as world;

use crate::{
    door::Door,
    entrance::Sizes,
    limit::LimitCounts,
    protection::{Protection, ProtectionError},
    writes::Writes,
};

/// The time between two measurements.
const UPKEEP_INTERVAL: Duration = Duration::from_millis(100);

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
    /// Linearizable reads that were answered from this node's copy instead.
    pub degraded: u64,
    /// The memory account: the process, and the writes and answers under way.
    pub memory_bytes: u64,
    /// Its limit, if one is set or the system reports one.
    pub memory_bytes_max: Option<u64>,
    /// Spans that were dropped because earlier ones were not taken.
    pub spans_dropped: u64,
}

/// The fair queue of one kind of request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Compartment {
    /// The places that running requests hold.
    pub running: u64,
    /// The requests that wait for a place.
    pub waiting: u64,
    /// The places that there are now.
    pub places: u64,
    /// The clients whose requests run or wait.
    pub clients: u64,
}

impl Door {
    /// Replaces the protection settings of this node, at once.
    ///
    /// # Errors
    /// As [`Protection::check`]; the settings in force stay.
    pub fn protect(&self, protection: Protection) -> Result<(), ProtectionError> {
        protection.check()?;
        self.writes().entrance.protect(protection);
        Ok(())
    }

    /// The protection settings in force.
    #[must_use]
    pub fn protection(&self) -> Protection {
        self.writes().entrance.protection()
    }

    /// The present load.
    #[must_use]
    pub fn load(&self) -> Load {
        Load {
            degraded: self.writes().fallback.taken(),
            spans_dropped: self.consensus().recorder().spans_dropped(),
            ..self.writes().entrance.load()
        }
    }

    /// Switches the timing of writes on or off. At most one write in 10 ms is timed.
    pub fn time_writes(&self, on: bool) {
        self.writes().sampler.set_timing(on);
    }

    /// Removes and returns the times of the stages of timed writes that succeeded; at most 4,096.
    #[must_use]
    pub fn take_timings(&self) -> Vec<StageTimes> {
        self.writes().sampler.take_timings()
    }

    /// Traces the writes whose client samples them, and this share of those that belong to no
    /// trace. `None` switches tracing off.
    pub fn trace_writes(&self, per_million: Option<u32>) {
        self.writes().sampler.set_tracing(per_million);
    }

    /// Removes and returns the finished spans; at most 16,384.
    #[must_use]
    pub fn take_spans(&self) -> Vec<Span> {
        self.consensus().recorder().take_spans()
    }
}

/// Measures the node periodically, so that no request has to. Ends with the door.
pub(crate) async fn keep_up(writes: Weak<Writes>) {
    while let Some(writes) = writes.upgrade() {
        let consensus = &writes.consensus;
        let stored = consensus.read(|store| store.space().bytes);
        let resident = world::memory_bytes_used().unwrap_or(stored);
        writes.entrance.upkeep(Sizes { resident, stored }, consensus.take_queue_delay());
        writes.fallback.note(consensus.staleness_across_sites());
        drop(writes);
        world::sleep(UPKEEP_INTERVAL).await;
    }
}
