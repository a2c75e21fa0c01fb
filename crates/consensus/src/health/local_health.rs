//! Measures this node's timers and disk, and finds the faults that keep it from leading.

use std::{sync::Arc, time::Duration};

use mainstay_failure_detector::{Level, OwnHealth};
use mainstay_peer::{
    message::{ElectionCause, SlowPart},
    timeouts::STALL_BUDGET_MIN,
};
use mainstay_world::{planted, whole_ms};
use parking_lot::Mutex;

use crate::{health::failure_detection::PeerMonitor, task_context::NodeContext};

/// A leader whose timers are delayed by more than this, on average over about a second, hands over.
const LAG_MEAN_MAX: Duration = Duration::from_millis(150);

/// A node whose timers are delayed by less than this may be at rest.
const LAG_AT_REST: Duration = Duration::from_millis(10);

/// The facts about this node's own state; clones share them.
#[derive(Clone)]
pub(crate) struct LocalHealth {
    node: NodeContext,
    detector: PeerMonitor,
    lag: Arc<Mutex<TimerLag>>,
}

impl LocalHealth {
    pub(crate) fn new(node: NodeContext, detector: PeerMonitor) -> Self {
        Self { node, detector, lag: Arc::default() }
    }

    /// Records that a timer of this node has fired `late` after its time.
    pub(crate) fn timer_fired(&self, late: Duration) {
        self.lag.lock().record(late);
        self.detector.timer_delays().record(late);
    }

    /// How late this node's timers are, and for how long its oldest sync has been unfinished.
    pub(crate) fn own_health(&self) -> OwnHealth {
        OwnHealth { scheduling_lag: self.lag.lock().recent, oldest_sync_age: self.oldest_sync() }
    }

    /// Whether no write waits for the disk, and timers fire on time.
    pub(crate) fn is_at_rest(&self) -> bool {
        self.lag.lock().recent < LAG_AT_REST
            && self.node.storage.progress().oldest_unfinished.is_none()
    }

    /// The faults for which this leader should transfer leadership. Each is an [`ElectionCause`],
    /// which is recorded as the reason for the election that follows. `is_alone` says that this
    /// node is the only voter, and so needs no acknowledgements.
    pub(crate) fn faults(&self, is_alone: bool) -> Vec<ElectionCause> {
        let node = &self.node;
        let is_damaged = node.store.damage().of_store().is_some() || self.prolongs_dispute();
        // Set if no quorum has acknowledged this leader for too long. The followers may still hear
        // it, and so elect nobody else, while their responses arrive too late for it to commit
        // anything.
        let quorum_age = node.overdue_quorum().filter(|_age| !is_alone);
        // How late this node's timers fire on average.
        let lag = self.lag.lock().mean;
        let slow_part = self.detector.placement_reports().slow_part(node.peers.node_id);
        let faults = [
            node.has_failed_storage().then_some(ElectionCause::StorageFailed),
            is_damaged.then_some(ElectionCause::Damaged),
            self.stall(),
            (lag >= LAG_MEAN_MAX).then(|| ElectionCause::Lag { lag_ms: whole_ms(lag) }),
            quorum_age.map(|age| ElectionCause::NoQuorum { quorum_age_ms: whole_ms(age) }),
            slow_part.map(|part| match part {
                SlowPart::Disk => ElectionCause::SlowDisk,
                SlowPart::Links => ElectionCause::SlowLinks,
            }),
        ];
        faults.into_iter().flatten().collect()
    }

    /// The fault of a stalled disk, if this node's oldest unfinished sync has exceeded its budget.
    fn stall(&self) -> Option<ElectionCause> {
        let oldest = self.oldest_sync();
        // The budget is costly to compute, and never below this minimum.
        if oldest < STALL_BUDGET_MIN {
            return None;
        }
        let budget = self.node.stall_budget(self.node.peers.links.own_times.timeouts());
        let oldest_sync_ms = whole_ms(oldest);
        let budget_ms = whole_ms(budget);
        (oldest >= budget).then_some(ElectionCause::Stall { oldest_sync_ms, budget_ms })
    }

    /// Whether this leader keeps a dispute from being settled. In a dispute, no majority of the
    /// voters has the same store hash, and writes are rejected.
    ///
    /// A live voter that lags could break the tie by catching up. But a leader in a dispute sends
    /// no snapshot, so the voter is stuck if it needs entries that this leader has purged. Another
    /// leader may still have those entries.
    fn prolongs_dispute(&self) -> bool {
        let Self { node, detector, .. } = self;
        planted!(node.buggify, SnapshotFromDamagedLeader, return false);
        if !node.store.agreement().is_disputed() {
            return false;
        }
        let purged = node.storage.purged().map_or(0, |purged| purged.index);
        node.membership().voter_ids().any(|id| {
            detector.level(id) == Some(Level::Alive)
                && detector.peer_health(id).is_some_and(|health| health.last.index < purged)
        })
    }

    /// For how long this node's oldest unfinished sync has been running; zero if there is none.
    fn oldest_sync(&self) -> Duration {
        self.node.storage.progress().oldest_unfinished.unwrap_or_default()
    }
}

/// The delay of this node's timers.
#[derive(Debug, Default)]
struct TimerLag {
    /// The newest delay, decaying by an eighth at each check.
    recent: Duration,
    /// The mean over about a second.
    mean: Duration,
}

impl TimerLag {
    /// Adds the delay of one timer. The recent value jumps up immediately and decays slowly; the
    /// mean is a moving average.
    fn record(&mut self, late: Duration) {
        self.recent = late.max(self.recent * 7 / 8);
        self.mean = (self.mean * 31 + late) / 32;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_late_timer_counts_briefly_and_hardly_changes_the_mean() {
        let mut lag = TimerLag::default();
        lag.record(Duration::from_millis(200));
        assert_eq!(lag.recent, Duration::from_millis(200));
        assert!(lag.mean < Duration::from_millis(10));
        for _ in 0..16 {
            lag.record(Duration::ZERO);
        }
        assert!(lag.recent < Duration::from_millis(25));
    }

    #[test]
    fn a_leader_hands_over_if_its_timers_stay_late() {
        let mut lag = TimerLag::default();
        for _ in 0..32 {
            assert!(lag.mean < LAG_MEAN_MAX);
            lag.record(Duration::from_millis(220));
        }
        for _ in 0..32 {
            lag.record(Duration::from_millis(220));
        }
        assert!(lag.mean >= LAG_MEAN_MAX);
    }
}
