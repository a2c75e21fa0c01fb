//! Measures round trips and syncs, for [`Timeouts`].
//!
//! Round trips are those of heartbeats and pings, which a peer responds to from memory. Syncs are
//! seen in heartbeats, too: each says for how long its sender's oldest sync has been under way. So
//! measuring takes no message of its own, and works with peers of every release.

use std::{sync::Arc, time::Duration};

use mainstay_resilience::LatencyEstimate;
use mainstay_world::Instant;
use parking_lot::Mutex;

use crate::timeouts::Timeouts;

/// How often the time limit for an append is doubled at most. A longer limit would keep a dead
/// connection beyond the time after which its leader resigns.
const APPEND_DOUBLINGS_MAX: u32 = 1;

/// After this time without a sync, nothing is said of how fast a disk is now.
const SYNC_SHOWN_FOR: Duration = Duration::from_secs(60);

/// A disk's only measured sync may have been a stall, so it counts as at most this long for health.
const SINGLE_SYNC_MAX: Duration = Duration::from_millis(200);

/// The measurements of this node's disk, and the floors; clones share them.
#[derive(Clone)]
pub struct OwnTimes {
    floors: Timeouts,
    disk: Arc<Mutex<SyncTimes>>,
}

/// The measurements of one peer; clones share them.
#[derive(Clone)]
pub struct LinkTimes {
    own: OwnTimes,
    measured: Arc<Mutex<LinkMeasurements>>,
}

#[derive(Default)]
struct LinkMeasurements {
    round_trip: LatencyEstimate,
    disk: SyncTimes,
    /// The appends in a row that were given up. On a lossy link, TCP itself may pause for long.
    missed_appends: u32,
}

/// The times of a disk's syncs, from its state at each heartbeat.
#[derive(Debug, Default)]
struct SyncTimes {
    estimate: LatencyEstimate,
    samples: u64,
    sampled_at: Option<Instant>,
    /// The age of the oldest sync and the end of the log at the last heartbeat.
    before: Option<(Duration, u64)>,
}

impl SyncTimes {
    fn observe(&mut self, oldest_sync: Duration, last_index: u64) {
        let Some((oldest_before, last_before)) = self.before.replace((oldest_sync, last_index))
        else {
            return;
        };
        let has_ended = oldest_sync < oldest_before;
        let was_too_short_to_see = oldest_sync.is_zero() && last_index != last_before;
        if has_ended || was_too_short_to_see {
            self.record(oldest_before);
        }
    }

    fn record(&mut self, mut took: Duration) {
        // The estimate limits the weight of an outlier, except in its first sample. So it begins
        // with the shorter of the first two.
        if self.samples == 1
            && let Some(first) = self.estimate.mean()
        {
            self.estimate = LatencyEstimate::default();
            self.estimate.record(took.min(first));
            took = took.max(first);
        }
        self.estimate.record(took);
        self.samples += 1;
        self.sampled_at = Some(Instant::now());
    }

    /// The upper bound of the syncs, and the usual time by which health is judged.
    fn bound_and_usual(&self) -> (Duration, Duration) {
        let mean = self.estimate.mean().unwrap_or_default();
        let usual = if self.samples > 1 { mean } else { mean.min(SINGLE_SYNC_MAX) };
        (self.estimate.upper_bound(), usual)
    }
}

impl OwnTimes {
    pub(crate) fn new(floors: Timeouts) -> Self {
        Self { floors, disk: Arc::default() }
    }

    /// Records the state of this node's disk, once for each heartbeat.
    pub fn observe_disk(&self, oldest_sync: Duration, last_index: u64) {
        self.disk.lock().observe(oldest_sync, last_index);
    }

    /// The usual time of recent syncs.
    pub fn sync(&self) -> Option<Duration> {
        let disk = self.disk.lock();
        disk.estimate
            .mean()
            .filter(|_| disk.sampled_at.is_some_and(|at| at.elapsed() < SYNC_SHOWN_FOR))
    }

    /// The times of steps that need no peer.
    pub fn timeouts(&self) -> Timeouts {
        let (sync, usual_sync) = self.disk.lock().bound_and_usual();
        self.floors.measured(Duration::ZERO, sync).with_usual_sync(usual_sync)
    }

    /// The measurements of a peer that has not been heard yet.
    pub(crate) fn new_link(&self) -> LinkTimes {
        LinkTimes { own: self.clone(), measured: Arc::default() }
    }
}

impl LinkTimes {
    pub(crate) fn record_round_trip(&self, took: Duration) {
        self.measured.lock().round_trip.record(took);
    }

    /// Records the state of the peer's disk, once for each heartbeat.
    pub fn observe_disk(&self, oldest_sync: Duration, last_index: u64) {
        self.measured.lock().disk.observe(oldest_sync, last_index);
    }

    /// Records whether an append got its response or was given up.
    pub fn record_append(&self, has_response: bool) {
        let missed = &mut self.measured.lock().missed_appends;
        *missed = if has_response { 0 } else { APPEND_DOUBLINGS_MAX.min(*missed + 1) };
    }

    /// The usual round trip; `None` before the first.
    pub fn round_trip(&self) -> Option<Duration> {
        self.measured.lock().round_trip.mean()
    }

    /// The usual time of the peer's syncs, as far as any was seen.
    pub fn sync(&self) -> Duration {
        self.measured.lock().disk.estimate.mean().unwrap_or_default()
    }

    /// The times of steps between this node and the peer, on the slower of their disks.
    pub fn timeouts(&self) -> Timeouts {
        let (own_sync, own_usual) = self.own.disk.lock().bound_and_usual();
        let measured = self.measured.lock();
        let (peer_sync, peer_usual) = measured.disk.bound_and_usual();
        self.own
            .floors
            .measured(measured.round_trip.upper_bound(), peer_sync.max(own_sync))
            .with_usual_sync(peer_usual.max(own_usual))
    }

    /// How long the log connection may be silent while a response is due.
    pub fn append_timeout(&self) -> Duration {
        let floor = self.timeouts().append();
        floor * (1 << self.measured.lock().missed_appends)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The mean after heartbeats with these ages of the oldest sync and ends of the log.
    fn mean_ms(heartbeats: &[(u64, u64)]) -> Option<u128> {
        let mut times = SyncTimes::default();
        for (oldest_ms, last_index) in heartbeats {
            times.observe(Duration::from_millis(*oldest_ms), *last_index);
        }
        times.estimate.mean().map(|mean| mean.as_millis())
    }

    #[test]
    fn a_sync_counts_when_it_has_ended_with_the_age_that_was_last_seen() {
        assert_eq!(mean_ms(&[(0, 7), (40, 8), (90, 9), (140, 9)]), None, "it may hang");
        assert_eq!(mean_ms(&[(0, 7), (40, 8), (90, 9), (140, 9), (20, 9)]), Some(140));
    }

    /// The time after which a follower with these syncs lags, for the purpose of its health.
    fn log_lag_after(syncs_ms: &[u64]) -> Duration {
        let link = OwnTimes::new(Timeouts::floors(50, 150, 300)).new_link();
        for (index, sync_ms) in (0..).zip(syncs_ms) {
            link.observe_disk(Duration::from_millis(*sync_ms), index);
            link.observe_disk(Duration::ZERO, index);
        }
        link.timeouts().for_health().log_lag()
    }

    #[test]
    fn a_slow_disk_delays_the_verdict_on_a_follower_but_one_stall_of_an_unsteady_disk_hardly_does()
    {
        assert!(log_lag_after(&[1_000; 30]) >= Duration::from_secs(9));
        let stalled = [[10, 250].repeat(15), vec![7_000]].concat();
        assert!(log_lag_after(&stalled) < Duration::from_secs(7), "{:?}", log_lag_after(&stalled));
    }

    #[test]
    fn a_stall_hardly_delays_the_verdict_even_if_it_is_the_first_sync_that_is_measured() {
        assert!(log_lag_after(&[3_000]) < Duration::from_secs(6));
        assert!(log_lag_after(&[3_000, 50]) < Duration::from_secs(6));
        assert!(log_lag_after(&[1_000, 1_000]) >= Duration::from_secs(9));
    }

    #[test]
    fn a_log_that_grows_between_two_heartbeats_shows_a_fast_disk_and_an_idle_one_nothing() {
        assert_eq!(mean_ms(&[(0, 7), (0, 8)]), Some(0));
        assert_eq!(mean_ms(&[(0, 7), (0, 7)]), None);
    }
}
