//! One peer: its statistics, and the times at which it reaches the levels.
//!
//! Both times are recomputed when something changes (a heartbeat, another sign of life, the
//! thresholds), so reading a level is a comparison. A reported level stays until the peer is heard
//! again: raising a threshold afterwards does not withdraw it.

use std::time::Duration;

use crate::{
    arrival_stats::ArrivalStats,
    health::{Adaptation, LevelThresholds},
    heartbeat::{AcceptedHeartbeat, Heartbeat, HeartbeatOrder, Ignored, IgnoredCounts},
    level::Level,
    nanos::whole_nanos,
    reading::{Change, Reading},
    silence_model::SilenceModel,
};

/// How often a pause of this node may restart the timeouts during one silence: a node that pauses
/// constantly must still detect failures.
const RESTARTS_MAX: u8 = 3;

/// One watched peer. All times are nanoseconds.
#[derive(Debug)]
pub(crate) struct PeerState {
    /// The statistics; `None` until the first heartbeat.
    stats: Option<ArrivalStats>,
    /// The level reported last.
    reported: Level,
    /// When the present silence began.
    silent_since: u64,
    /// When phi reaches the thresholds. For a peer never heard, only `failed_at` is used.
    suspect_at: u64,
    failed_at: u64,
    /// The number of pauses of this node since the peer was last heard.
    restarts: u8,
    heartbeats: u64,
    missed: u64,
    mistakes: u64,
    ignored: IgnoredCounts,
}

impl PeerState {
    /// A peer whose first heartbeat must arrive by `join_by`.
    pub(crate) fn new(now: u64, join_by: u64) -> Self {
        Self {
            stats: None,
            reported: Level::Unheard,
            silent_since: now,
            suspect_at: u64::MAX,
            failed_at: join_by,
            restarts: 0,
            heartbeats: 0,
            missed: 0,
            mistakes: 0,
            ignored: IgnoredCounts::default(),
        }
    }

    /// Processes a heartbeat that arrived at `now`.
    #[inline]
    pub(crate) fn heartbeat(
        &mut self,
        heartbeat: &Heartbeat,
        now: u64,
        levels: &LevelThresholds,
    ) -> Result<AcceptedHeartbeat, Ignored> {
        let step = match &self.stats {
            None => heartbeat.check().map(|()| HeartbeatOrder::First),
            Some(stats) => heartbeat.check().and_then(|()| heartbeat.step_from(stats.last())),
        };
        let step = match step {
            Ok(step) => step,
            Err(ignored) => {
                return Err(self.ignored.count(ignored));
            }
        };
        let heard = AcceptedHeartbeat {
            was: self.level(now),
            silence: Duration::from_nanos(now.saturating_sub(self.silent_since)),
            missed: if let HeartbeatOrder::Next { missed } = step { missed } else { 0 },
            new_incarnation: step == HeartbeatOrder::NewIncarnation,
        };
        self.heartbeats += 1;
        self.missed = self.missed.saturating_add(heard.missed);
        match (&mut self.stats, step) {
            (Some(stats), HeartbeatOrder::Next { .. }) => {
                self.mistakes += u64::from(heard.was >= Level::Suspect);
                stats.heartbeat(heartbeat, now, levels);
            }
            (stats, _first) => *stats = Some(ArrivalStats::new(heartbeat, now, levels)),
        }
        self.alive(now);
        Ok(heard)
    }

    /// Records a sign of life other than a heartbeat; returns the previous level. It has no effect
    /// before the first heartbeat, since there are no statistics yet.
    pub(crate) fn contact(&mut self, now: u64) -> Level {
        let was = self.level(now);
        if self.stats.is_some() {
            self.mistakes += u64::from(was >= Level::Suspect);
            self.alive(now);
        }
        was
    }

    #[inline]
    fn alive(&mut self, now: u64) {
        self.reported = Level::Alive;
        self.restarts = 0;
        self.wait_from(now);
    }

    /// Restarts the timeouts because this node was not listening. If the clock went back, the
    /// silence would begin in the future; it is then always restarted.
    pub(crate) fn restart(&mut self, now: u64) {
        if self.restarts < RESTARTS_MAX || now < self.silent_since {
            self.restarts = self.restarts.saturating_add(1);
            if self.stats.is_none() {
                let join_wait = self.failed_at.saturating_sub(self.silent_since);
                self.failed_at = now.saturating_add(join_wait);
            }
            self.wait_from(now);
        }
        if let Some(stats) = &mut self.stats {
            stats.skip_interval();
        }
    }

    /// Applies new thresholds.
    pub(crate) fn adapt(&mut self, levels: &LevelThresholds) {
        if let Some(stats) = &mut self.stats {
            stats.adapt(levels);
            self.wait_from(self.silent_since);
        }
    }

    #[inline]
    fn wait_from(&mut self, silent_since: u64) {
        self.silent_since = silent_since;
        if let Some(stats) = &self.stats {
            self.suspect_at = silent_since.saturating_add(stats.suspect_wait());
            self.failed_at = silent_since.saturating_add(stats.failed_wait());
        }
    }

    /// Returns the change if the level at `now` was not reported yet.
    pub(crate) fn change(
        &mut self,
        peer: u64,
        now: u64,
        adaptation: Adaptation,
        levels: &LevelThresholds,
    ) -> Option<Change> {
        let (from, to) = (self.reported, self.level(now));
        if from == to {
            return None;
        }
        self.reported = to;
        let silence = now.saturating_sub(self.silent_since);
        let failed = to == Level::Failed;
        let threshold = if failed { levels.failed } else { levels.suspect };
        Some(Change {
            peer,
            from,
            to,
            at: Duration::from_nanos(if failed { self.failed_at } else { self.suspect_at }),
            silence: Duration::from_nanos(silence),
            phi: self.stats.as_ref().map(|stats| stats.model().phi(silence)),
            threshold: self.stats.as_ref().map(|_stats| threshold.phi),
            adaptation,
        })
    }

    /// The level of the peer.
    #[inline]
    pub(crate) fn level(&self, now: u64) -> Level {
        let passed = if now >= self.failed_at {
            Level::Failed
        } else if now >= self.suspect_at {
            Level::Suspect
        } else {
            Level::Unheard
        };
        passed.max(self.reported)
    }

    /// The level reported last.
    pub(crate) fn reported(&self) -> Level {
        self.reported
    }

    /// When the next level that was not reported yet is reached.
    pub(crate) fn next_at(&self) -> u64 {
        match self.reported {
            Level::Alive => self.suspect_at.min(self.failed_at),
            Level::Unheard | Level::Suspect => self.failed_at,
            Level::Failed => u64::MAX,
        }
    }

    /// When the peer reaches the two levels; `None` before its first heartbeat.
    pub(crate) fn deadlines(&self) -> Option<(u64, u64)> {
        self.stats.as_ref().map(|_stats| (self.suspect_at, self.failed_at))
    }

    /// Phi of the present silence; `None` before the first heartbeat.
    pub(crate) fn phi(&self, now: u64) -> Option<f64> {
        let stats = self.stats.as_ref()?;
        Some(stats.model().phi(self.silence(now)))
    }

    /// The length of the present silence. A pause of this node restarts the timeouts, but a peer
    /// that has failed stays failed, and must not look as if it had just been heard.
    fn silence(&self, now: u64) -> u64 {
        let since = match &self.stats {
            Some(stats) if self.reported == Level::Failed && self.restarts > 0 => {
                stats.heartbeat_at().min(self.silent_since)
            }
            _ => self.silent_since,
        };
        now.saturating_sub(since)
    }

    /// All details of the peer.
    pub(crate) fn reading(
        &self,
        peer: u64,
        now: u64,
        adaptation: Adaptation,
        levels: &LevelThresholds,
    ) -> Reading {
        let stats = self.stats.as_ref();
        let model = stats.map(ArrivalStats::model);
        let time = |of: fn(&SilenceModel) -> u64| Duration::from_nanos(model.map_or(0, of));
        let last = stats.map(ArrivalStats::last);
        Reading {
            peer,
            level: self.level(now),
            phi: self.phi(now),
            suspect_threshold: levels.suspect.phi,
            failed_threshold: levels.failed.phi,
            adaptation,
            mean: time(|model| model.mean),
            deviation: time(|model| whole_nanos(model.deviation)),
            acceptable_pause: time(|model| model.pause),
            tail_scale: time(|model| whole_nanos(model.scale)),
            tail_share: model.map_or(0.0, |model| libm::exp(model.share_ln)),
            samples: stats.map_or(0, ArrivalStats::samples),
            period: last.map_or(Duration::ZERO, |last| last.period),
            heartbeat_age: stats
                .map(|stats| Duration::from_nanos(now.saturating_sub(stats.heartbeat_at()))),
            silence: Duration::from_nanos(self.silence(now)),
            incarnation: last.map_or(0, |last| last.incarnation),
            oldest_sync_age: last.map_or(Duration::ZERO, |last| last.oldest_sync_age),
            scheduling_lag: last.map_or(Duration::ZERO, |last| last.scheduling_lag),
            heartbeats: self.heartbeats,
            missed: self.missed,
            mistakes: self.mistakes,
            ignored: self.ignored,
        }
    }
}
