//! Heartbeats, and their validation.
//!
//! Only dedicated heartbeats are used for the statistics. Other traffic proves that a peer is
//! alive, but its intervals depend on the load: under load the mean would shrink to a millisecond,
//! and the first idle period would look like a failure.

use std::time::Duration;

use crate::level::Level;

/// The shortest accepted period.
pub const PERIOD_MIN: Duration = Duration::from_millis(1);

/// The longest accepted period.
pub const PERIOD_MAX: Duration = Duration::from_secs(60);

/// The largest accepted gap between the sequences of two heartbeats: 49 days of heartbeats at the
/// shortest period.
pub const SEQUENCE_GAP_MAX: u64 = 1 << 32;

/// The highest accepted sequence, which leaves room for later ones.
pub const SEQUENCE_MAX: u64 = 1 << 62;

/// The largest accepted sync age or scheduling lag.
const AGE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// A heartbeat, as sent by the peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Heartbeat {
    /// Identifies a run of the sender's process; it increases with every restart.
    pub incarnation: u64,
    /// The number of the heartbeat within the incarnation; consecutive.
    pub sequence: u64,
    /// The time until the sender's next heartbeat.
    pub period: Duration,
    /// The age of the sender's oldest unfinished sync; zero if there is none.
    pub oldest_sync_age: Duration,
    /// How late the sender's timers are.
    pub scheduling_lag: Duration,
}

impl Heartbeat {
    /// Refuses implausible values.
    #[inline]
    pub(crate) fn check(&self) -> Result<(), Ignored> {
        let age = self.oldest_sync_age.max(self.scheduling_lag);
        if self.period < PERIOD_MIN || self.period > PERIOD_MAX {
            return Err(Ignored::AbsurdPeriod { period: self.period });
        }
        if age > AGE_MAX {
            return Err(Ignored::AbsurdAge { age });
        }
        if self.sequence > SEQUENCE_MAX {
            return Err(Ignored::AbsurdSequence { sequence: self.sequence });
        }
        Ok(())
    }

    /// Compares this heartbeat with the previous one; refuses it if it does not follow.
    #[inline]
    pub(crate) fn step_from(&self, last: &Self) -> Result<HeartbeatOrder, Ignored> {
        let sequence = self.sequence;
        if self.incarnation != last.incarnation {
            return if self.incarnation > last.incarnation {
                Ok(HeartbeatOrder::NewIncarnation)
            } else {
                let current = last.incarnation;
                Err(Ignored::OldIncarnation { incarnation: self.incarnation, current })
            };
        }
        match sequence.checked_sub(last.sequence) {
            None => Err(Ignored::Reordered { sequence, newest: last.sequence }),
            Some(0) => Err(Ignored::Duplicate { sequence }),
            Some(gap) if gap > SEQUENCE_GAP_MAX => Err(Ignored::AbsurdSequence { sequence }),
            Some(gap) => Ok(HeartbeatOrder::Next { missed: gap - 1 }),
        }
    }
}

/// How a heartbeat follows the previous one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HeartbeatOrder {
    /// It is the first heartbeat of the peer.
    First,
    /// It is the first heartbeat after a restart of the sender.
    NewIncarnation,
    /// It follows in the same incarnation, after this number of lost heartbeats.
    Next { missed: u64 },
}

/// The result of an accepted heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AcceptedHeartbeat {
    /// The previous level of the peer, whether reported or not; the peer is alive now.
    pub was: Level,
    /// How long the peer had been silent, since its last sign of life.
    pub silence: Duration,
    /// The number of heartbeats that were lost before this one.
    pub missed: u64,
    /// Whether the peer's process was restarted; its old statistics were discarded.
    pub new_incarnation: bool,
}

/// Why a heartbeat was ignored. It was counted, but did not change the state of the peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Ignored {
    /// The peer is not watched.
    #[error("peer {peer} is not watched: its heartbeat was ignored")]
    UnknownPeer {
        /// The peer.
        peer: u64,
    },
    /// The newest heartbeat was received twice.
    #[error("heartbeat {sequence} came twice: the second was ignored")]
    Duplicate {
        /// Its sequence.
        sequence: u64,
    },
    /// The heartbeat arrived after a later one.
    #[error("heartbeat {sequence} came after {newest}: it was ignored")]
    Reordered {
        /// Its sequence.
        sequence: u64,
        /// The newest sequence seen.
        newest: u64,
    },
    /// The heartbeat is from an earlier run of the sender's process.
    #[error("a heartbeat of incarnation {incarnation} came after one of {current}: it was ignored")]
    OldIncarnation {
        /// Its incarnation.
        incarnation: u64,
        /// The newest incarnation seen.
        current: u64,
    },
    /// The announced period is out of range.
    #[error(
        "a heartbeat announced a period of {period:?}, which is not from {PERIOD_MIN:?} to {PERIOD_MAX:?}: it was ignored"
    )]
    AbsurdPeriod {
        /// The period.
        period: Duration,
    },
    /// The sequence is implausibly high.
    #[error("no sender can have come to heartbeat {sequence}: it was ignored")]
    AbsurdSequence {
        /// Its sequence.
        sequence: u64,
    },
    /// The sync age or the scheduling lag exceeds a day.
    #[error("a heartbeat announced a delay of {age:?}, more than a day: it was ignored")]
    AbsurdAge {
        /// The longer of the two.
        age: Duration,
    },
}

/// The number of ignored heartbeats of a peer, by reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct IgnoredCounts {
    /// Received twice.
    pub duplicate: u64,
    /// Arrived after a later one.
    pub reordered: u64,
    /// From an earlier incarnation.
    pub old_incarnation: u64,
    /// With an implausible period, sequence or age.
    pub absurd: u64,
}

impl IgnoredCounts {
    /// The total.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.duplicate + self.reordered + self.old_incarnation + self.absurd
    }

    /// Counts an ignored heartbeat and returns it; peers that are not watched have no counts.
    #[cold]
    pub(crate) fn count(&mut self, ignored: Ignored) -> Ignored {
        match ignored {
            Ignored::UnknownPeer { .. } => {}
            Ignored::Duplicate { .. } => self.duplicate += 1,
            Ignored::Reordered { .. } => self.reordered += 1,
            Ignored::OldIncarnation { .. } => self.old_incarnation += 1,
            Ignored::AbsurdPeriod { .. }
            | Ignored::AbsurdSequence { .. }
            | Ignored::AbsurdAge { .. } => self.absurd += 1,
        }
        ignored
    }
}
