//! The state that a node reports with each heartbeat.

use serde::{Deserialize, Serialize};

use crate::peer::message::leader_change::Election;

/// The state that a node reports with each heartbeat.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct HeartbeatRequest {
    /// Which run of the process this is.
    pub(crate) incarnation: u64,
    /// The number of the beat within it.
    pub(crate) sequence: u64,
    /// Milliseconds until the next one.
    pub(crate) period_ms: u64,
    /// Age of the oldest unfinished sync in milliseconds, 0 when none is.
    pub(crate) oldest_sync_ms: u64,
    /// By how much the sender's timers are late, in milliseconds.
    pub(crate) lag_ms: u64,
    /// The sender's term.
    pub(crate) term: u64,
    /// Whether it leads in it.
    pub(crate) leads: bool,
    /// Term and index of the last entry in its log, zeros for an empty one.
    pub(crate) last: (u64, u64),
    /// The election that made it leader, for a while after it.
    pub(crate) election: Option<Election>,
}

/// Sent with a heartbeat if there is anything to report.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FaultReport {
    /// The disk space that it lacks.
    pub(crate) disk_pressure: DiskPressure,
    /// How many of the other voters do not respond to it.
    pub(crate) unheard: u64,
}

/// What a node reports about its disk space.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskPressure {
    /// Its disk is nearly full.
    pub(crate) is_nearly_full: bool,
    /// It leads, and refuses proposals that need disk space.
    pub(crate) rejects_writes: bool,
}
