//! Every deadline, pause and lease that depends on the network or on disks.
//!
//! Each is a floor plus so many round trips and syncs as the step takes. The floors suit a local
//! network with fast disks, and come from the settings where there is one. The times concern
//! liveness only, so nodes need not agree on them.
//!
//! Pure: `link_times` supplies the measurements.

pub mod link_times;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;

/// The longest wait for a peer that is not known to be dead: for a connection, and for a response.
pub const RESPONSE_MAX: Duration = Duration::from_secs(10);

/// The longest round trip between members that is supported.
pub const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);

/// The longest sync that is supported.
pub const SYNC_MAX: Duration = Duration::from_secs(1);

/// A sync is stalled when it takes this many times the 99th percentile of recent syncs.
const STALL_FACTOR: u32 = 10;

/// Syncs faster than this are never stalled.
pub const STALL_BUDGET_MIN: Duration = ms(300);

/// What a node has measured, and the lease that follows from it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MeasuredTimes {
    /// The leader lease in force on this node.
    pub lease: Duration,
    /// The usual time of its own syncs; `None` if there was none lately. It is precise to a
    /// heartbeat interval.
    pub sync: Option<Duration>,
    /// The usual round trip to each peer that responds, by its id.
    pub round_trips: BTreeMap<u64, Duration>,
}

/// The times for talking to one peer, or to a quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timeouts {
    heartbeat: Duration,
    candidacy_min: Duration,
    lease_min: Duration,
    /// Upper bounds of what was measured.
    round_trip: Duration,
    sync: Duration,
    /// The mean time of a sync.
    usual_sync: Duration,
}

/// The times in force; clones share them.
#[derive(Debug, Clone)]
pub struct SharedTimeouts(Arc<Mutex<Timeouts>>);

impl SharedTimeouts {
    /// Begins with these times.
    pub fn new(timeouts: Timeouts) -> Self {
        Self(Arc::new(Mutex::new(timeouts)))
    }

    /// The present times.
    pub fn get(&self) -> Timeouts {
        *self.0.lock()
    }

    /// Replaces the times.
    pub fn set(&self, timeouts: Timeouts) {
        *self.0.lock() = timeouts;
    }
}

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

impl Timeouts {
    /// The times before anything was measured, from the settings of the same names.
    pub const fn floors(heartbeat_ms: u64, election_ms_min: u64, election_ms_max: u64) -> Self {
        Self {
            heartbeat: ms(heartbeat_ms),
            candidacy_min: ms(election_ms_min),
            lease_min: ms(election_ms_max),
            round_trip: Duration::ZERO,
            sync: Duration::ZERO,
            usual_sync: Duration::ZERO,
        }
    }

    /// The times for these upper bounds. Jitter may take them to twice what is supported.
    pub fn measured(self, round_trip: Duration, sync: Duration) -> Self {
        Self {
            round_trip: round_trip.min(2 * ROUND_TRIP_MAX),
            sync: sync.min(2 * SYNC_MAX),
            ..self
        }
    }

    /// The same times, with the mean time of a sync.
    pub(crate) const fn with_usual_sync(self, usual_sync: Duration) -> Self {
        Self { usual_sync, ..self }
    }

    /// The times by which health is judged. They allow a sync at most twice its mean time.
    ///
    /// A stall raises the upper bound of an unsteady disk several times over, and only further syncs
    /// lower it again. A follower that gets no more entries would keep that allowance, and so count as
    /// healthy for far too long.
    pub fn for_health(self) -> Self {
        Self { sync: self.sync.min(2 * self.usual_sync), ..self }
    }

    /// The same times, if the round trip is known to be at least `round_trip`.
    pub(crate) fn with_round_trip_min(self, round_trip: Duration) -> Self {
        self.measured(self.round_trip.max(round_trip), self.sync)
    }

    /// The times for a quorum of `quorum` voters that outlasts one more failure. `others` are those
    /// of the other voters that respond. A follower also has to outlast the heartbeats of `leader`.
    pub(crate) fn of_quorum(self, quorum: usize, others: &[Self], leader: Option<Self>) -> Self {
        let needed = |time: fn(&Self) -> Duration| {
            let mut times: Vec<Duration> = others.iter().map(time).collect();
            times.sort_unstable();
            times.truncate(quorum);
            times.pop().unwrap_or_default().max(time(&self)).max(time(&leader.unwrap_or(self)))
        };
        self.measured(needed(|times| times.round_trip), needed(|times| times.sync))
            .with_usual_sync(needed(|times| times.usual_sync))
    }

    fn after(&self, floor: Duration, round_trips: u32, syncs: u32) -> Duration {
        floor + self.round_trip * round_trips + self.sync * syncs
    }

    /// For how long voters refuse to replace a leader that they have heard, and for how long a
    /// leader takes writes after the heartbeat that a quorum acknowledged. A follower gets its next
    /// heartbeat when it has responded to the last, so an acknowledgement gets two round trips old.
    pub fn lease(&self) -> Duration {
        self.lease_min.max(self.after(self.lease_min / 2, 2, 0))
    }

    /// The lease in thousandths of its floor.
    pub fn lease_per_mille(&self) -> u32 {
        let per_mille = self.lease().as_micros() * 1_000 / self.lease_min.as_micros().max(1);
        u32::try_from(per_mille).unwrap_or(u32::MAX)
    }

    /// The longest lease that any node with these floors can have.
    pub fn lease_max(&self) -> Duration {
        self.measured(Duration::MAX, Duration::MAX).lease()
    }

    /// The time that a candidate gets to win and to make itself known. The voters store their votes,
    /// and the winner stores its victory.
    pub fn candidacy(&self) -> Duration {
        self.after(self.candidacy_min, 2, 4)
    }

    /// How much later each voter campaigns than the one before it in rank. That is the time in which
    /// the earlier one stores its own vote and asks for the others, at its second attempt.
    pub fn rank_delay(&self) -> Duration {
        self.after(ms(50), 1, 2)
    }

    /// From the last sign of life of a leader to the first acknowledgement of the next.
    pub fn election(&self) -> Duration {
        self.after(self.lease(), 4, 6)
    }

    /// After this time without a quorum's acknowledgement, or without an append, a leader counts as
    /// unable to lead even if its heartbeats arrive.
    pub fn leader_progress(&self) -> Duration {
        self.lease() + self.election()
    }

    /// What links and disks add to a write through a follower.
    pub fn commit(&self) -> Duration {
        self.after(Duration::ZERO, 2, 2)
    }

    /// The time in which the writes under way are committed and reach a follower that keeps up.
    pub fn catch_up(&self) -> Duration {
        self.after(ms(250), 3, 4)
    }

    /// A whole hand-over, which ends with an ordinary election if its target dies.
    pub fn hand_over(&self) -> Duration {
        ms(1_500) + self.catch_up() + self.election()
    }

    /// One attempt of a leader to have itself confirmed for reads.
    pub fn confirmation(&self) -> Duration {
        self.after(ms(1_000), 3, 0)
    }

    /// Connecting to a peer: TCP, TLS and the greeting take up to four round trips.
    pub fn dial(&self) -> Duration {
        self.after((5 * self.heartbeat).max(ms(250)).min(self.lease_min), 4, 0)
    }

    /// How long a connection with open calls may be silent before the peer is pinged.
    pub fn silence(&self) -> Duration {
        self.after(ms(250).max(self.heartbeat), 2, 0)
    }

    /// How long a log connection may be silent while a response is due. The round trip may jump to
    /// the longest one, and an append may wait for a vote and for the append before it.
    pub fn append(&self) -> Duration {
        self.after((2 * self.lease_min).max(ROUND_TRIP_MAX), 2, 4)
    }

    /// After this time without progress, replication to a follower counts as failing. That leaves
    /// time to replace one dead connection.
    pub fn replication_stall(&self) -> Duration {
        self.append() + self.after(ms(1_000), 4, 0)
    }

    /// A node that has not applied an entry so long after the leader has appended it is not ready.
    pub fn log_lag(&self) -> Duration {
        self.replication_stall() + self.after(ms(1_000), 0, 2)
    }

    /// How much later than others a node may notice that a voter has come or gone.
    pub fn noticing(&self) -> Duration {
        self.after(ms(400).max(self.lease_min), 6, 0)
    }

    /// The age of an unfinished sync from which on a disk counts as stalled.
    pub fn stall_budget(&self, recent_p99: Option<Duration>) -> Duration {
        let by_percentile = recent_p99.unwrap_or_default().saturating_mul(STALL_FACTOR);
        by_percentile.clamp(STALL_BUDGET_MIN, ms(1_000)).max(self.after(Duration::ZERO, 0, 4))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(round_trip_ms: u64, sync_ms: u64) -> Timeouts {
        Timeouts::floors(50, 150, 300).measured(ms(round_trip_ms), ms(sync_ms))
    }

    #[test]
    fn the_lease_has_a_floor_follows_the_round_trip_and_has_a_ceiling() {
        for (round_trip_ms, lease_ms) in [(0, 300), (75, 300), (300, 750), (60_000, 4_150)] {
            assert_eq!(at(round_trip_ms, 500).lease(), ms(lease_ms), "{round_trip_ms} ms");
        }
        assert_eq!((at(1, 0).lease_per_mille(), at(300, 0).lease_per_mille()), (1_000, 2_500));
    }

    #[test]
    fn a_quorum_is_as_slow_as_the_voter_that_it_needs_after_one_more_failure() {
        let others = [at(400, 1), at(10, 300), at(140, 2), at(70, 3)];
        assert_eq!(at(0, 1).of_quorum(3, &others, None), at(140, 3));
        assert_eq!(at(0, 50).of_quorum(3, &others, Some(at(400, 1))), at(400, 50));
        assert_eq!(at(0, 1).of_quorum(2, &others[1..3], None), at(140, 300));
        assert_eq!(at(0, 1).of_quorum(1, &[], None), at(0, 1));
    }

    #[test]
    fn the_stall_budget_follows_the_disk() {
        for (p99_ms, sync_ms, budget_ms) in [
            (None, 0, 300),
            (Some(1), 1, 300),
            (Some(40), 1, 400),
            (Some(500), 1, 1_000),
            (Some(500), 500, 2_000),
        ] {
            assert_eq!(at(0, sync_ms).stall_budget(p99_ms.map(ms)), ms(budget_ms), "{p99_ms:?}");
        }
    }
}
