//! The statistics of a sender's heartbeats, for one incarnation and one period: the window, the
//! model derived from it, and the resulting timeouts.
//!
//! Processing a heartbeat must cost little more than reading the clock. So values that seldom
//! change are cached: on a quiet network, where the deviation is at its minimum, the shape of the
//! model stays the same between heartbeats and only its centre moves.

use crate::{
    health::LevelThresholds,
    heartbeat::Heartbeat,
    interval_window::IntervalWindow,
    nanos::nanos,
    silence_model::{CachedCounts, SilenceModel},
};

/// An interval shorter than the period divided by this belongs to a queued heartbeat.
const CATCH_UP_PART: u64 = 8;

/// The smoothing of the jitter: each update moves it by a quarter of the difference.
const JITTER_SHIFT: u32 = 2;

/// The statistics of one sender. All times are nanoseconds.
#[derive(Debug)]
pub(crate) struct ArrivalStats {
    window: IntervalWindow,
    counts: CachedCounts,
    model: SilenceModel,
    /// The smoothed deviation of the intervals from the period.
    jitter: u64,
    last: Heartbeat,
    heartbeat_at: u64,
    /// Whether this node was listening since the last heartbeat, so that the interval is valid.
    listened: bool,
    /// Whether the network was quiet when the shape of the model was last computed.
    quiet: bool,
    suspect_margin: u64,
    failed_margin: u64,
    suspect_wait: u64,
    failed_wait: u64,
}

impl ArrivalStats {
    /// Starts with the first heartbeat of an incarnation, or the first with another period: earlier
    /// measurements do not apply.
    #[cold]
    #[inline(never)]
    pub(crate) fn new(heartbeat: &Heartbeat, now: u64, levels: &LevelThresholds) -> Self {
        let window = IntervalWindow::new(nanos(heartbeat.period));
        let mut stats = Self {
            counts: CachedCounts::new(&window),
            window,
            model: SilenceModel::default(),
            jitter: 0,
            last: *heartbeat,
            heartbeat_at: now,
            listened: true,
            quiet: false,
            suspect_margin: 0,
            failed_margin: 0,
            suspect_wait: 0,
            failed_wait: 0,
        };
        stats.fit(levels);
        stats
    }

    /// Processes the next heartbeat of the same incarnation.
    #[inline]
    pub(crate) fn heartbeat(&mut self, heartbeat: &Heartbeat, now: u64, levels: &LevelThresholds) {
        if heartbeat.period != self.last.period {
            *self = Self::new(heartbeat, now, levels);
            return;
        }
        // Skip the interval if the clock went backwards, and if queued heartbeats arrive together:
        // they contain no information about the period, and many of them would displace the whole
        // window.
        if let Some(interval) = now.checked_sub(self.heartbeat_at).filter(|_| self.listened) {
            if interval > self.suspect_wait {
                self.sample_suspicion();
            } else if interval >= self.window.period() / CATCH_UP_PART {
                self.sample(interval);
            }
        }
        self.last = *heartbeat;
        self.heartbeat_at = now;
        self.listened = true;
        self.fit(levels);
    }

    /// Marks the present interval as invalid, because this node was not listening.
    pub(crate) fn skip_interval(&mut self) {
        self.listened = false;
    }

    /// Applies new thresholds.
    pub(crate) fn adapt(&mut self, levels: &LevelThresholds) {
        self.suspect_margin = self.model.margin(&levels.suspect);
        self.failed_margin = self.model.margin(&levels.failed);
        self.wait();
    }

    #[inline]
    fn sample(&mut self, interval: u64) {
        self.window.push(interval);
        let jitter = interval.abs_diff(self.window.period());
        self.jitter = self.jitter - (self.jitter >> JITTER_SHIFT) + (jitter >> JITTER_SHIFT);
    }

    /// Records the interval that ended a suspicion as just long enough to be suspicious, however
    /// long it was. So a longer period is learned, but a long outage does not distort the
    /// statistics.
    #[cold]
    fn sample_suspicion(&mut self) {
        self.sample(self.suspect_wait);
    }

    #[inline]
    fn fit(&mut self, levels: &LevelThresholds) {
        let same = self.counts.matches(&self.window);
        let quiet = same && self.window.spread() <= self.counts.quiet;
        if !(quiet && self.quiet) {
            self.fit_shape(same, levels);
        }
        let lag = nanos(self.last.scheduling_lag);
        self.model.center(&self.window, &self.counts, self.jitter, lag);
        self.wait();
    }

    #[inline(never)]
    fn fit_shape(&mut self, same: bool, levels: &LevelThresholds) {
        if !same {
            self.counts = CachedCounts::new(&self.window);
        }
        self.quiet = self.window.spread() <= self.counts.quiet;
        self.model.shape(&self.window, &self.counts);
        self.adapt(levels);
    }

    #[inline]
    fn wait(&mut self) {
        let expected = self.model.expected();
        self.suspect_wait = expected + self.suspect_margin;
        self.failed_wait = expected + self.failed_margin;
    }

    /// The last accepted heartbeat.
    #[inline]
    pub(crate) fn last(&self) -> &Heartbeat {
        &self.last
    }

    /// The arrival time of the last accepted heartbeat.
    pub(crate) fn heartbeat_at(&self) -> u64 {
        self.heartbeat_at
    }

    /// The number of measured intervals.
    pub(crate) fn samples(&self) -> usize {
        self.window.measured()
    }

    /// The model derived from the intervals.
    pub(crate) fn model(&self) -> &SilenceModel {
        &self.model
    }

    /// The silence after which the sender is suspected.
    #[inline]
    pub(crate) fn suspect_wait(&self) -> u64 {
        self.suspect_wait
    }

    /// The silence after which the sender is regarded as failed.
    #[inline]
    pub(crate) fn failed_wait(&self) -> u64 {
        self.failed_wait
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;
    use crate::{
        health::{Adaptation, Reason, Thresholds},
        settings::Settings,
    };

    const PERIOD: u64 = 50_000_000;

    proptest! {
        #[test]
        fn values_cached_between_heartbeats_equal_freshly_computed_ones(
            // Quiet periods, in which cached values are used, between others that recompute
            // everything.
            stretches in proptest::collection::vec(
                (prop_oneof![Just(0), Just(PERIOD / 100), Just(PERIOD / 2), Just(PERIOD * 2)],
                 1..120_usize, 0..9_u8),
                1..8,
            ),
            noise in proptest::collection::vec(0.0..1.0_f64, 50),
        ) {
            let thresholds = Thresholds::new(&Settings::default()).unwrap();
            let mut levels = thresholds.in_force(Adaptation::WELL);
            let mut heartbeat = Heartbeat {
                incarnation: 1,
                sequence: 1,
                period: Duration::from_nanos(PERIOD),
                oldest_sync_age: Duration::ZERO,
                scheduling_lag: Duration::ZERO,
            };
            let mut now = 0;
            let mut stats = ArrivalStats::new(&heartbeat, now, &levels);
            let mut noise = noise.iter().cycle();
            for (jitter, count, score) in stretches {
                levels = thresholds.in_force(Adaptation { score, reason: Reason::SyncAge });
                stats.adapt(&levels);
                for noise in noise.by_ref().take(count) {
                    heartbeat.sequence += 1;
                    now += PERIOD + crate::nanos::whole_nanos(noise * jitter as f64);
                    stats.heartbeat(&heartbeat, now, &levels);

                    let counts = CachedCounts::new(&stats.window);
                    let mut model = SilenceModel::default();
                    model.center(&stats.window, &counts, stats.jitter, 0);
                    model.shape(&stats.window, &counts);
                    let wait = |threshold| model.expected() + model.margin(threshold);
                    prop_assert_eq!(stats.suspect_wait(), wait(&levels.suspect));
                    prop_assert_eq!(stats.failed_wait(), wait(&levels.failed));
                }
            }
        }
    }
}
