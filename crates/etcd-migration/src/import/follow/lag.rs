//! Measures how far the destination is behind its source, from samples of the source's revision.
//!
//! Events carry no time. But once the destination has the revision of a sample, it has everything
//! that the source had when that sample was requested. The age of the newest such sample is an upper
//! bound of the lag.

use std::{collections::VecDeque, time::Duration};

use mainstay_world::Instant;

/// The most samples that wait for the destination; beyond that the newest one is replaced.
const SAMPLES_MAX: usize = 1_024;

/// How far the destination is behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowLag {
    /// The revision of the destination.
    pub revision: u64,
    /// The newest known revision of the source.
    pub source_revision: u64,
    /// An upper bound of the largest lag since the report before; `None` until the destination has
    /// caught up for the first time.
    pub lag: Option<Duration>,
}

pub(super) struct LagMeter {
    /// The revision of the newest sample.
    pub(super) source_revision: u64,
    /// When the newest sample was requested.
    pub(super) sampled_at: Instant,
    /// When the source was first seen at that revision.
    pub(super) changed_at: Instant,
    waiting: VecDeque<(Instant, u64)>,
    /// When the newest sample that the destination has reached was requested.
    reached_at: Option<Instant>,
    largest: Option<Duration>,
}

impl LagMeter {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            source_revision: 0,
            sampled_at: now,
            changed_at: now,
            waiting: VecDeque::new(),
            reached_at: None,
            largest: None,
        }
    }

    /// Adds the source's response to a request for its revision.
    pub(super) fn sample(&mut self, requested_at: Instant, now: Instant, revision: u64) {
        if revision != self.source_revision {
            self.changed_at = now;
        }
        (self.source_revision, self.sampled_at) = (revision, requested_at);
        self.waiting.truncate(SAMPLES_MAX - 1);
        self.waiting.push_back((requested_at, revision));
    }

    /// Notes that the destination is at `revision`.
    pub(super) fn reach(&mut self, now: Instant, revision: u64) {
        self.largest = self.largest.max(self.reached_at.map(|at| now.since(at)));
        while let Some(&(at, _)) = self.waiting.front().filter(|sample| sample.1 <= revision) {
            self.reached_at = Some(at);
            self.waiting.pop_front();
        }
    }

    /// The lag since the last call.
    pub(super) fn report(&mut self, now: Instant, revision: u64) -> FollowLag {
        self.reach(now, revision);
        let source_revision = self.source_revision.max(revision);
        FollowLag { revision, source_revision, lag: self.largest.take() }
    }

    /// For how long the source is known to have had no write.
    pub(super) fn quiet_for(&self) -> Duration {
        self.sampled_at.since(self.changed_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_is_the_largest_age_of_the_newest_sample_that_was_reached() {
        let start = Instant::now();
        let ms = Duration::from_millis;
        let mut meter = LagMeter::new(start);
        meter.sample(start, start, 10);
        assert_eq!(meter.report(start + ms(50), 9).lag, None);
        meter.reach(start + ms(60), 10);
        meter.sample(start + ms(100), start + ms(110), 20);
        meter.reach(start + ms(700), 20);
        assert_eq!(meter.report(start + ms(710), 20).lag, Some(ms(700)));
        // A source that does not respond is neither caught up with nor quiet.
        assert_eq!(meter.report(start + ms(5_100), 20).lag, Some(ms(5_000)));
        assert_eq!(meter.quiet_for(), Duration::ZERO);
        meter.sample(start + ms(6_110), start + ms(6_120), 20);
        assert_eq!(meter.quiet_for(), ms(6_000));
    }
}
