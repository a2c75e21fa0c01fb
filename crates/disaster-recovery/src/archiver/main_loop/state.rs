//! The states of the archiver loop and their transitions, without I/O or clock.
//!
//! Three state machines run side by side: [`ChainState`] says where the next segment goes,
//! [`BucketRegistration`] whether the store may be written, and [`ArchiveStallTimer`] whether a
//! follower writes in place of the leader.
//!
//! ```text
//!            a segment is read or written           END is read or written
//!  NoTail -------------------------------> Open ---------------------------> Ended
//!    ^  <--------- the tail is lost ------- | ^
//!    |                                      | | a segment is read or written
//!    | leadership       the tail is lost,   v |
//!    +-- changes ------ on the leader -- Restarting
//! ```

use mainstay_world::Instant;

use crate::archive::{point::RestorePoint, segment::ChainTail};

/// Where the chain ends, as far as this node knows, and so where the next segment goes.
///
/// The number of the tail only grows, unless the tail is lost in between.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ChainState {
    /// No segment is known: the chain is new, was not read yet, or has lost its tail.
    NoTail {
        /// The point after which the first segment begins, once there is one.
        base: Option<RestorePoint>,
    },
    /// The tail is lost, and this leader begins the chain again with a base.
    Restarting {
        /// The number of the next segment, above every one that was known to be used.
        number: u64,
        /// The point of that base, once it is written.
        base: Option<RestorePoint>,
    },
    /// The next segment follows `tail`.
    Open {
        /// The newest segment; never END.
        tail: ChainTail,
        /// The base that closes the gap, if the log no longer reaches back to `tail`.
        base: Option<RestorePoint>,
        /// When this node last wrote a segment, unless that left entries waiting.
        caught_up_at: Option<Instant>,
    },
    /// Nothing more is written.
    Ended {
        /// The segment with END.
        tail: ChainTail,
    },
}

impl ChainState {
    pub(super) const fn tail(&self) -> Option<&ChainTail> {
        match self {
            Self::Open { tail, .. } | Self::Ended { tail } => Some(tail),
            Self::NoTail { .. } | Self::Restarting { .. } => None,
        }
    }

    pub(super) const fn base(&self) -> Option<RestorePoint> {
        match self {
            Self::NoTail { base } | Self::Restarting { base, .. } | Self::Open { base, .. } => {
                *base
            }
            Self::Ended { .. } => None,
        }
    }

    pub(super) const fn caught_up_at(&self) -> Option<Instant> {
        if let Self::Open { caught_up_at, .. } = self { *caught_up_at } else { None }
    }

    /// The number of the segment that this node would write.
    pub(super) fn next_number(&self) -> u64 {
        match self {
            Self::NoTail { .. } => 1,
            Self::Restarting { number, .. } => *number,
            Self::Open { tail, .. } => tail.number + 1,
            Self::Ended { .. } => panic!("no segment follows END"),
        }
    }

    /// The next segment begins after the base at `point`.
    pub(super) fn continue_from_base(&mut self, point: RestorePoint) {
        match self {
            Self::NoTail { base } | Self::Restarting { base, .. } | Self::Open { base, .. } => {
                *base = Some(point);
            }
            Self::Ended { .. } => panic!("no base follows END"),
        }
    }

    /// `tail` was read or written.
    pub(super) fn advance(&mut self, tail: ChainTail) {
        // Only numbers from the known one on are ever read, whatever the store lists.
        assert!(
            self.tail().is_none_or(|old| old.number <= tail.number),
            "the tail never goes back"
        );
        *self = match tail.end {
            Some(_) => Self::Ended { tail },
            None => Self::Open { tail, base: None, caught_up_at: self.caught_up_at() },
        };
    }

    /// The tail is missing or damaged.
    pub(super) fn lose_tail(&mut self) {
        if self.tail().is_some() {
            *self = Self::NoTail { base: self.base() };
        }
    }

    /// This node has become the leader or ceased to be it, so its plan to restart is void.
    pub(super) fn cancel_restart(&mut self) {
        if let Self::Restarting { .. } = self {
            *self = Self::NoTail { base: None };
        }
    }
}

/// Whether the witness knows the store that this node writes to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BucketRegistration {
    /// The site record was not read yet.
    Unchecked,
    /// The witness has to learn of a change.
    Reporting { change: u64, since: Instant },
    /// It has; the record is written once the chain has a segment.
    Reported,
    /// The store has the record.
    Recorded,
}

impl BucketRegistration {
    pub(super) const fn allows_writing(self) -> bool {
        matches!(self, Self::Reported | Self::Recorded)
    }
}

/// Measures how long the chain has stood still while writes wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ArchiveStallTimer {
    /// Nothing is measured: at the start, and after a failure, which may be that of every node.
    Idle,
    /// The segment `number` has been the newest `since` then.
    Timing { number: u64, since: Instant },
    /// The same, while this follower writes in place of the leader until the chain has caught up.
    StandingIn { number: u64, since: Instant },
}

impl ArchiveStallTimer {
    /// Returns since when the chain has stalled at the segment `newest`; `now` if no write waits.
    pub(super) fn observe(&mut self, newest: u64, is_behind: bool, now: Instant) -> Instant {
        match self {
            Self::Idle => *self = Self::Timing { number: newest, since: now },
            Self::Timing { number, since } | Self::StandingIn { number, since } => {
                if *number == newest && is_behind {
                    return *since;
                }
                (*number, *since) = (newest, now);
            }
        }
        now
    }

    pub(super) const fn is_standing_in(self) -> bool {
        matches!(self, Self::StandingIn { .. })
    }

    pub(super) const fn set_standing_in(&mut self, stands_in: bool) {
        *self = match (*self, stands_in) {
            (Self::Timing { number, since }, true) => Self::StandingIn { number, since },
            (Self::StandingIn { number, since }, false) => Self::Timing { number, since },
            (unchanged, _) => unchanged,
        };
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mainstay_storage::LogPosition;

    use super::*;
    use crate::archive::digest::Digest;

    const POINT: RestorePoint = RestorePoint {
        position: LogPosition { index: 9, term: 1 },
        sequence: 9,
        wall_ms: 0,
        state: None,
    };

    fn tail(number: u64) -> ChainTail {
        ChainTail { number, digest: Digest::default(), unbroken_since: 1, to: POINT, end: None }
    }

    #[test]
    fn a_restart_ends_with_its_first_segment_or_with_a_change_of_leader() {
        let restarting = || ChainState::Restarting { number: 50, base: Some(POINT) };
        let (mut written, mut deposed) = (restarting(), restarting());
        written.lose_tail();
        assert_eq!(written, restarting(), "its number is chosen once");
        written.advance(tail(50));
        assert_eq!((written.next_number(), written.base()), (51, None));
        deposed.cancel_restart();
        assert_eq!(deposed, ChainState::NoTail { base: None });
    }

    #[test]
    #[should_panic(expected = "the tail never goes back")]
    fn an_earlier_segment_never_replaces_the_tail() {
        ChainState::Open { tail: tail(7), base: None, caught_up_at: None }.advance(tail(6));
    }

    #[tokio::test]
    async fn a_stall_lasts_while_writes_wait_at_the_same_segment() {
        let start = Instant::now();
        let [first, second, third, fourth] = [0, 1, 2, 3].map(|s| start + Duration::from_secs(s));
        let mut watch = ArchiveStallTimer::Idle;
        assert_eq!(watch.observe(7, true, first), first);
        assert_eq!(watch.observe(7, true, second), first);
        watch.set_standing_in(true);
        assert_eq!(watch.observe(8, true, third), third);
        assert_eq!(watch.observe(8, false, fourth), fourth);
        assert!(watch.is_standing_in(), "until the chain has caught up");
    }
}
