//! Whether this node can lead: the state of its disk and timers, and who responds to it.
//!
//! A node with problems does not campaign, and a leader that cannot write hands over; `campaign`
//! acts on the results of this module.

use std::{sync::Arc, time::Duration};

use mainstay_failure_detector::OwnHealth;
use mainstay_peer::{message::ElectionCause, timeouts::STALL_BUDGET_MIN};
use mainstay_replica::versions::FAULT_REPORTS_SINCE;
use mainstay_world::{Instant, whole_ms};

use crate::{
    leadership::{failure_detection::PeerMonitor, partial_partition::PartialPartitionDetector},
    log::disk_space::DiskSpace,
    node_handle::NodeHandle,
};

/// A node whose timers are delayed by more than this does not campaign.
const LAG_UNHEALTHY: Duration = Duration::from_millis(100);

/// A leader whose timers are delayed by more than this, on average over about a second, hands over.
const LAG_MEAN_MAX: Duration = Duration::from_millis(150);

/// A node whose timers are delayed by less than this may be at rest.
const LAG_AT_REST: Duration = Duration::from_millis(10);

/// The facts about this node's own state.
pub(crate) struct LocalHealth {
    node: NodeHandle,
    disk_space: DiskSpace,
    detector: PeerMonitor,
    lag: TimerLag,
    origin: Instant,
    partition: PartialPartitionDetector,
}

impl LocalHealth {
    pub(crate) fn new(node: NodeHandle, disk_space: DiskSpace, detector: PeerMonitor) -> Self {
        let (lag, origin, partition) =
            (TimerLag::default(), Instant::now(), PartialPartitionDetector::default());
        Self { node, disk_space, detector, lag, origin, partition }
    }

    /// Whether this node's disk is nearly full.
    pub(crate) fn is_disk_nearly_full(&self) -> bool {
        self.disk_space.is_nearly_full()
    }

    /// Records the delay of a timer.
    pub(crate) fn timer_fired(&mut self, late: Duration) {
        self.lag.record(late);
        self.detector.lag_samples().record(late);
    }

    /// The health of this node, for the detector.
    pub(crate) fn own_health(&self) -> OwnHealth {
        OwnHealth { scheduling_lag: self.lag.recent, oldest_sync_age: self.oldest_sync() }
    }

    /// Whether no write waits for the disk, and timers fire on time.
    pub(crate) fn is_at_rest(&self) -> bool {
        self.lag.recent < LAG_AT_REST && self.node.storage.progress().oldest_unfinished.is_none()
    }

    /// Whether it may campaign.
    pub(crate) fn is_healthy(&self) -> bool {
        let oldest = self.oldest_sync();
        // Compared with the minimum first, since the budget itself is costly to compute.
        let slow = oldest * 2 >= STALL_BUDGET_MIN && oldest * 2 >= self.stall_budget();
        !slow && self.lag.recent < LAG_UNHEALTHY
    }

    /// The reason why this node should not continue to lead, if there is one.
    pub(crate) fn fault(&mut self, storage_failed: bool, alone: bool) -> Option<ElectionCause> {
        if storage_failed {
            return Some(ElectionCause::StorageFailed);
        }
        let oldest = self.oldest_sync();
        if oldest >= STALL_BUDGET_MIN {
            let budget = self.stall_budget();
            if oldest >= budget {
                return Some(ElectionCause::Stall {
                    oldest_sync_ms: whole_ms(oldest),
                    budget_ms: whole_ms(budget),
                });
            }
        }
        if self.lag.mean >= LAG_MEAN_MAX {
            return Some(ElectionCause::Lag { lag_ms: whole_ms(self.lag.mean) });
        }
        // Followers may still hear it and not replace it, while their responses arrive too late for
        // it to commit anything.
        if let Some(quorum_age) = self.node.overdue_quorum().filter(|_age| !alone) {
            return Some(ElectionCause::NoQuorum { quorum_age_ms: whole_ms(quorum_age) });
        }
        if self.disk_space.is_nearly_full() {
            return Some(ElectionCause::DiskFull);
        }
        let voters = self.node.peers.unheard_voters();
        let others = self.detector.all_peer_health();
        let membership = Arc::clone(&self.node.peers.membership.borrow());
        // Older versions do not report whom they hear.
        let reports = |id| {
            membership.voter_ids().any(|voter| voter == id)
                && self.node.peers.links.peer_versions().speaks(id, FAULT_REPORTS_SINCE)
        };
        let by_others = others
            .iter()
            .filter(|(id, peer_health)| peer_health.is_recent() && reports(*id))
            .map(|(_id, peer_health)| peer_health.faults.unheard);
        let timeouts = self.node.peers.timeouts();
        let is_outdone =
            self.partition.check(self.origin.elapsed(), timeouts.noticing(), voters, by_others);
        is_outdone.then_some(ElectionCause::Unheard { voters })
    }

    fn stall_budget(&self) -> Duration {
        self.node.stall_budget(self.node.peers.links.own_times.timeouts())
    }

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
