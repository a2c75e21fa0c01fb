//! The health of this node, which adapts its thresholds.
//!
//! A slow node sees the heartbeats of all others late. Lifeguard (Dadgar and others, 2018; in
//! HashiCorp's memberlist) therefore scores a node's own health and scales its timeouts. Here, the
//! score goes from 0 (healthy) to 8, and each step raises both thresholds by an eighth, so they at
//! most double. There are only nine scores, so everything derived from a threshold is precomputed.
//!
//! Whether an unhealthy node should campaign is decided elsewhere, based on this score.

use std::time::Duration;

use crate::{
    nanos::nanos,
    settings::{Settings, SettingsError},
    silence_model::Threshold,
};

/// The highest score, for the worst health.
pub const SCORE_MAX: u8 = 8;

/// The score of a node that hears nothing from more than half of its peers.
const SCORE_ALONE: u8 = 4;

/// The health of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OwnHealth {
    /// How late its timers are.
    pub scheduling_lag: Duration,
    /// The age of its oldest unfinished sync; zero if there is none.
    pub oldest_sync_age: Duration,
}

/// How far the thresholds are raised, and why.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Adaptation {
    /// From 0 (thresholds as configured) to [`SCORE_MAX`] (thresholds doubled).
    pub score: u8,
    /// The cause of the score.
    pub reason: Reason,
}

/// Why the thresholds are raised.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// They are not raised: this node is healthy.
    Well,
    /// This node's timers are late.
    SchedulingLag,
    /// This node's oldest sync is slow.
    SyncAge,
    /// More than half of the peers are silent at once, so it is more likely that this node is cut
    /// off.
    Alone,
}

impl Adaptation {
    /// The adaptation of a healthy node.
    pub(crate) const WELL: Self = Self { score: 0, reason: Reason::Well };

    /// The highest score from own health and from the number of silent peers.
    pub(crate) fn of(settings: &Settings, own: OwnHealth, silent: usize, peers: usize) -> Self {
        let score = |value: Duration, step: Duration| {
            let steps = nanos(value) / nanos(step).max(1);
            u8::try_from(steps).unwrap_or(u8::MAX).min(SCORE_MAX)
        };
        let alone = if peers > 1 && silent * 2 > peers { SCORE_ALONE } else { 0 };
        [
            (score(own.scheduling_lag, settings.scheduling_lag_step), Reason::SchedulingLag),
            (score(own.oldest_sync_age, settings.sync_age_step), Reason::SyncAge),
            (alone, Reason::Alone),
        ]
        .into_iter()
        .fold(
            Self::WELL,
            |worst, (score, reason)| {
                if score > worst.score { Self { score, reason } } else { worst }
            },
        )
    }
}

/// The thresholds of both levels for every score.
#[derive(Debug, Clone)]
pub(crate) struct Thresholds([LevelThresholds; SCORE_MAX as usize + 1]);

/// The effective thresholds for one score.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LevelThresholds {
    pub(crate) suspect: Threshold,
    pub(crate) failed: Threshold,
}

impl Thresholds {
    /// Computes the thresholds; validates the settings.
    pub(crate) fn new(settings: &Settings) -> Result<Self, SettingsError> {
        settings.check()?;
        Ok(Self(std::array::from_fn(|score| {
            let factor = 1.0 + score as f64 / f64::from(SCORE_MAX);
            LevelThresholds {
                suspect: Threshold::new(settings.suspect * factor),
                failed: Threshold::new(settings.failed * factor),
            }
        })))
    }

    /// The effective thresholds for an adaptation.
    pub(crate) fn in_force(&self, adaptation: Adaptation) -> LevelThresholds {
        self.0[usize::from(adaptation.score.min(SCORE_MAX))]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn adaptation(lag_ms: u64, sync_age_ms: u64, silent: usize, peers: usize) -> Adaptation {
        let own = OwnHealth {
            scheduling_lag: Duration::from_millis(lag_ms),
            oldest_sync_age: Duration::from_millis(sync_age_ms),
        };
        Adaptation::of(&Settings::default(), own, silent, peers)
    }

    #[test]
    fn a_healthy_node_does_not_raise_its_thresholds() {
        assert_eq!(adaptation(9, 49, 1, 2), Adaptation::WELL);
        assert_eq!(adaptation(0, 0, 0, 0), Adaptation::WELL);
    }

    #[test]
    fn the_worst_health_problem_sets_the_score_and_is_reported_as_the_reason() {
        let lag = Adaptation { score: 3, reason: Reason::SchedulingLag };
        assert_eq!(adaptation(30, 100, 0, 4), lag);
        let sync = Adaptation { score: 6, reason: Reason::SyncAge };
        assert_eq!(adaptation(30, 300, 0, 4), sync);
        let worst = Adaptation { score: SCORE_MAX, reason: Reason::SchedulingLag };
        assert_eq!(adaptation(u64::MAX, u64::MAX, 4, 4), worst);
    }

    #[test]
    fn a_node_that_hears_less_than_half_of_its_peers_raises_its_thresholds() {
        let alone = Adaptation { score: SCORE_ALONE, reason: Reason::Alone };
        assert_eq!(adaptation(0, 0, 2, 4), Adaptation::WELL);
        assert_eq!(adaptation(0, 0, 3, 4), alone);
        assert_eq!(adaptation(0, 0, 2, 2), alone);
        // With only one peer, a majority cannot be determined.
        assert_eq!(adaptation(0, 0, 1, 1), Adaptation::WELL);
    }

    #[test]
    fn the_worst_score_doubles_both_thresholds() {
        let thresholds = Thresholds::new(&Settings::default()).unwrap();
        let phi = |score| {
            let levels = thresholds.in_force(Adaptation { score, reason: Reason::SyncAge });
            (levels.suspect.phi, levels.failed.phi)
        };
        assert_eq!(phi(0), (8.0, 16.0));
        assert_eq!(phi(4), (12.0, 24.0));
        assert_eq!(phi(SCORE_MAX), (16.0, 32.0));
        assert_eq!(phi(u8::MAX), (16.0, 32.0));
    }
}
