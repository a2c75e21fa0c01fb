//! When each peer gets its next heartbeat.
//!
//! A failover waits only for the silence of the leader, so a leader sends in every period. A
//! follower of a calm cluster sends less often. It returns to the full rate as soon as the leader is
//! late or anything else is wrong, and so before an election needs its heartbeats. Each heartbeat
//! announces the time until the next one, so detectors of every release follow.
//!
//! Pure: the caller supplies the time.

use std::{collections::BTreeMap, time::Duration};

use mainstay_world::Instant;

/// The periods of a follower in a calm cluster. The leader's responses bound the follower's
/// staleness, so it is asked more often.
const CALM_PERIOD_TO_LEADER: Duration = Duration::from_millis(100);
const CALM_PERIOD_TO_OTHERS: Duration = Duration::from_millis(200);

/// For how long a cluster must have been calm, so that the rate does not change often: detectors
/// learn each period anew.
const CALM_FOR: Duration = Duration::from_secs(3);

/// The heartbeats of one node.
pub(crate) struct HeartbeatSchedule {
    period: Duration,
    calm_since: Option<Instant>,
    is_slowed: bool,
    /// The newest heartbeat to each peer, also to a former one: its sequence must never go back.
    sent: BTreeMap<u64, SentHeartbeat>,
}

#[derive(Clone, Copy)]
struct SentHeartbeat {
    sequence: u64,
    next_at: Instant,
}

/// A heartbeat that is to be sent now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DueHeartbeat {
    pub(crate) sequence: u64,
    /// The time until the next one to the same peer.
    pub(crate) period: Duration,
}

impl HeartbeatSchedule {
    /// A schedule for the configured heartbeat `period`.
    pub(crate) const fn new(period: Duration) -> Self {
        Self { period, calm_since: None, is_slowed: false, sent: BTreeMap::new() }
    }

    /// Begins a round of heartbeats, and returns the time until the next round. A follower that has
    /// had nothing to report for [`CALM_FOR`] slows down; any other node uses the configured
    /// period.
    pub(crate) fn begin_round(&mut self, now: Instant, is_calm_follower: bool) -> Duration {
        self.calm_since = is_calm_follower.then(|| self.calm_since.unwrap_or(now));
        // A configured period that is longer than the slow one is kept as it is.
        self.is_slowed = self.period <= CALM_PERIOD_TO_LEADER
            && self.calm_since.is_some_and(|since| now.since(since) >= CALM_FOR);
        self.round()
    }

    /// Whether this round has the periods of a calm cluster.
    pub(crate) const fn is_slowed(&self) -> bool {
        self.is_slowed
    }

    /// The heartbeat that `peer` gets in this round, which is then counted as sent. `None` if the
    /// peer is skipped: a follower that has slowed down sends to other followers less often than to
    /// the leader.
    pub(crate) fn take(
        &mut self,
        now: Instant,
        peer: u64,
        is_peer_leader: bool,
    ) -> Option<DueHeartbeat> {
        let round = self.round();
        let period = if self.is_slowed && !is_peer_leader { CALM_PERIOD_TO_OTHERS } else { round };
        let sent = self.sent.entry(peer).or_insert(SentHeartbeat { sequence: 0, next_at: now });
        // Rounds are not exactly on time, so one that is up to half a round early counts.
        let is_due = now + round / 2 >= sent.next_at;
        let may_skip_rounds = period > round;
        if may_skip_rounds && !is_due {
            return None;
        }
        *sent = SentHeartbeat { sequence: sent.sequence + 1, next_at: now + period };
        Some(DueHeartbeat { sequence: sent.sequence, period })
    }

    /// The time between two rounds of heartbeats.
    const fn round(&self) -> Duration {
        if self.is_slowed { CALM_PERIOD_TO_LEADER } else { self.period }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: u64 = 1;
    const FOLLOWER: u64 = 2;

    /// A node that has been running since `now`.
    struct Sender {
        schedule: HeartbeatSchedule,
        now: Instant,
        /// What each peer got last.
        last: BTreeMap<u64, (Instant, DueHeartbeat)>,
    }

    impl Sender {
        fn new(period_ms: u64) -> Self {
            let schedule = HeartbeatSchedule::new(Duration::from_millis(period_ms));
            Self { schedule, now: Instant::now(), last: BTreeMap::new() }
        }

        /// The numbers of heartbeats that the leader and a follower get within `time`.
        fn run(&mut self, time: Duration, is_calm: bool) -> [u32; 2] {
            let (end, mut counts) = (self.now + time, [0; 2]);
            while self.now < end {
                let round = self.schedule.begin_round(self.now, is_calm);
                for (peer, count) in [LEADER, FOLLOWER].into_iter().zip(&mut counts) {
                    let Some(due) = self.schedule.take(self.now, peer, peer == LEADER) else {
                        continue;
                    };
                    *count += 1;
                    if let Some((at, before)) = self.last.insert(peer, (self.now, due)) {
                        assert_eq!(due.sequence, before.sequence + 1, "none is missed");
                        assert!(self.now <= at + before.period, "none is later than announced");
                    }
                }
                self.now += round;
            }
            counts
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_slows_down_after_a_calm_time_and_speeds_up_at_once() {
        let (mut sender, second) = (Sender::new(50), Duration::from_secs(1));
        for _again in 0..2 {
            assert_eq!(sender.run(CALM_FOR, true), [60, 60]);
            assert_eq!(sender.run(second, true), [10, 5]);
            assert_eq!(sender.run(CALM_PERIOD_TO_LEADER, true), [1, 1]);
            assert_eq!(sender.run(second, false), [20, 20]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_period_is_kept() {
        assert_eq!(Sender::new(250).run(2 * CALM_FOR, true), [24, 24]);
    }
}
