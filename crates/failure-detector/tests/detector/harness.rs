//! One sender and one detector that watches it, in simulated time.
//!
//! [`Harness::pass`] advances the time and polls the detector as its contract requires, collecting
//! the reported changes.

use std::time::Duration;

use mainstay_failure_detector::{
    AcceptedHeartbeat, Change, Deadlines, FailureDetector, Heartbeat, Ignored, Level, Reading,
    Settings,
};

/// The sender.
pub(crate) const PEER: u64 = 7;

/// The period of its heartbeats.
pub(crate) const PERIOD: Duration = Duration::from_millis(50);

pub(crate) const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

pub(crate) fn heartbeat(incarnation: u64, sequence: u64) -> Heartbeat {
    Heartbeat {
        incarnation,
        sequence,
        period: PERIOD,
        oldest_sync_age: Duration::ZERO,
        scheduling_lag: Duration::ZERO,
    }
}

pub(crate) struct Harness {
    pub(crate) detector: FailureDetector,
    pub(crate) now: Duration,
    /// The last heartbeat that was sent.
    pub(crate) sent: Heartbeat,
    ask_again_at: Duration,
}

impl Harness {
    /// A peer that is watched but has not sent a heartbeat yet.
    pub(crate) fn new() -> Self {
        Self::with(Settings::default())
    }

    pub(crate) fn with(settings: Settings) -> Self {
        let now = Duration::from_secs(1_000);
        let mut detector = FailureDetector::new(settings, now).expect("the settings are in order");
        detector.watch(PEER, now).expect("one peer is few");
        Self { detector, now, sent: heartbeat(1, 0), ask_again_at: now }
    }

    /// A peer with a full window of heartbeats that were exactly on time.
    pub(crate) fn running() -> Self {
        let mut pair = Self::new();
        pair.beats(250);
        pair
    }

    /// Advances the time and polls as required; returns the reported changes.
    pub(crate) fn pass(&mut self, time: Duration) -> Vec<Change> {
        let until = self.now + time;
        let mut changes = Vec::new();
        while self.ask_again_at <= until {
            self.now = self.now.max(self.ask_again_at);
            let poll = self.detector.poll(self.now);
            changes.extend(poll.change);
            assert!(
                poll.change.is_some() || poll.ask_again_at > self.now,
                "a poll without a change must not ask for another at once"
            );
            self.ask_again_at = poll.ask_again_at;
        }
        self.now = until;
        changes
    }

    /// Advances the time without polling, like a stopped process.
    pub(crate) fn freeze(&mut self, time: Duration) {
        self.now += time;
    }

    /// Delivers the next heartbeat now.
    pub(crate) fn beat(&mut self) -> Result<AcceptedHeartbeat, Ignored> {
        self.sent.sequence += 1;
        self.detector.heartbeat(PEER, &self.sent, self.now)
    }

    /// Delivers `count` heartbeats, one after each period.
    pub(crate) fn beats(&mut self, count: usize) {
        for _beat in 0..count {
            self.pass(self.sent.period);
            self.beat().expect("an ordinary heartbeat is used");
        }
    }

    pub(crate) fn reading(&self) -> Reading {
        self.detector.reading(PEER, self.now).expect("the peer is watched")
    }

    pub(crate) fn level(&self) -> Level {
        self.detector.level(PEER, self.now).expect("the peer is watched")
    }

    pub(crate) fn deadlines(&self) -> Deadlines {
        self.detector.deadlines(PEER).expect("the peer was heard")
    }

    /// The time from now until the peer is suspected.
    pub(crate) fn wait(&self) -> Duration {
        self.deadlines().suspect_at.saturating_sub(self.now)
    }
}
