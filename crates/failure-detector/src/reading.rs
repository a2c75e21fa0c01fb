//! The results of the detector: levels, changes, and the data behind a judgement.
//!
//! A [`Reading`] is for display and metrics: it includes phi, which decisions do not need.

use std::time::Duration;

use crate::{health::Adaptation, heartbeat::IgnoredCounts, level::Level};

/// A change of a peer's level, with the data that explains it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Change {
    /// The peer.
    pub peer: u64,
    /// The previous level.
    pub from: Level,
    /// The new level.
    pub to: Level,
    /// When phi reached the threshold, on the caller's clock.
    pub at: Duration,
    /// How long the peer had been silent when the change was reported.
    pub silence: Duration,
    /// Phi of that silence; `None` for a peer that was never heard.
    pub phi: Option<f64>,
    /// The effective threshold; `None` for a peer that was never heard.
    pub threshold: Option<f64>,
    /// How far the threshold was raised, and why.
    pub adaptation: Adaptation,
}

/// All details of a peer at one time.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Reading {
    /// The peer.
    pub peer: u64,
    /// Its level.
    pub level: Level,
    /// Phi of its present silence, from 0 to [`PHI_MAX`](crate::PHI_MAX); `None` for a peer that
    /// was never heard.
    pub phi: Option<f64>,
    /// The effective threshold of phi for suspecting it.
    pub suspect_threshold: f64,
    /// The effective threshold of phi for regarding it as failed.
    pub failed_threshold: f64,
    /// How far the thresholds are raised, and why.
    pub adaptation: Adaptation,
    /// The mean of its on-time intervals, at least the period.
    pub mean: Duration,
    /// The standard deviation of its on-time intervals, at least a tenth of the period.
    pub deviation: Duration,
    /// How much longer than the mean a silence may be without increasing phi; allows for jitter and
    /// reported lag.
    pub acceptable_pause: Duration,
    /// The mean lateness of its late intervals, within the model's bounds.
    pub tail_scale: Duration,
    /// The estimated share of late intervals, from 0 to 1, never exactly 0.
    pub tail_share: f64,
    /// The number of measured intervals, at most [`WINDOW`](crate::WINDOW).
    pub samples: usize,
    /// The period that it last announced; zero for a peer that was never heard.
    pub period: Duration,
    /// The time since its last heartbeat; `None` for a peer that was never heard.
    pub heartbeat_age: Option<Duration>,
    /// The time since its last sign of life, since it is watched, or since the last pause of this
    /// node.
    pub silence: Duration,
    /// Its incarnation; zero for a peer that was never heard.
    pub incarnation: u64,
    /// The age of its oldest unfinished sync, as last reported.
    pub oldest_sync_age: Duration,
    /// Its scheduling lag, as last reported.
    pub scheduling_lag: Duration,
    /// The number of accepted heartbeats.
    pub heartbeats: u64,
    /// The number of lost heartbeats, according to their sequences.
    pub missed: u64,
    /// How often it was suspected but then heard again in the same incarnation.
    pub mistakes: u64,
    /// The number of ignored heartbeats, by reason.
    pub ignored: IgnoredCounts,
}

/// The state of this node in its detector.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OwnReading {
    /// How far the thresholds are raised, and why.
    pub adaptation: Adaptation,
    /// The number of watched peers.
    pub peers: usize,
    /// The number of peers that are suspected or failed.
    pub silent: usize,
    /// How often a pause of this node, or a clock that went backwards, was detected.
    pub local_pauses: u64,
    /// The number of heartbeats from peers that are not watched.
    pub unknown_peers: u64,
}
