//! A phi-accrual failure detector: judges from heartbeats which nodes are alive.
//!
//! Each peer sends heartbeats and announces in each one when the next is due. The intervals between
//! them are kept in a window, from which *phi* is derived, a logarithmic measure of how unlikely
//! the present silence is: with phi 8, such a silence is expected once in 10^8 heartbeats if the
//! model holds. There are two levels, suspect (phi 8) and failed (phi 16). Between two heartbeats
//! phi only grows, so the time at which it reaches a level is computed once, when a heartbeat
//! arrives, and reading a level later is a comparison.
//!
//! ```text
//!  heartbeat ──> window (200 intervals) ──> model: body and tail ──> suspect at, failed at
//!                                                                        ^
//!  own health ──> score 0..8 ──> thresholds in force ────────────────────┘
//! ```
//!
//! The detector only advises: it reads no clock, sends nothing, starts no election and removes no
//! member. The caller passes in `now`, the time since an origin of its choice. No input makes it
//! panic, not even a clock that goes backwards.
//!
//! Start reading at [`FailureDetector`], then `peer.rs`, `arrival_stats.rs` and `model.rs`.
//! The example `detectors` compares the detector with fixed timeouts.

mod arrival_stats;
mod detector;
mod health;
mod heartbeat;
mod interval_window;
mod level;
mod nanos;
mod normal_tail;
mod peer;
mod reading;
mod settings;
mod silence_model;

pub use detector::{Deadlines, FailureDetector, PEERS_MAX, Poll, WatchError};
pub use health::{Adaptation, OwnHealth, Reason, SCORE_MAX};
pub use heartbeat::{
    AcceptedHeartbeat, Heartbeat, Ignored, IgnoredCounts, PERIOD_MAX, PERIOD_MIN, SEQUENCE_GAP_MAX,
    SEQUENCE_MAX,
};
pub use interval_window::WINDOW;
pub use level::Level;
pub use normal_tail::PHI_MAX;
pub use reading::{Change, OwnReading, Reading};
pub use settings::{Settings, SettingsError};
