//! The state that a node reports with each heartbeat.

use mainstay_leadership::LastEntry;
use serde::{Deserialize, Serialize};

use crate::message::leader_change::Election;

/// The state that a node reports with each heartbeat.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HeartbeatRequest {
    /// Which run of the process this is.
    pub incarnation: u64,
    /// The number of the beat within it.
    pub sequence: u64,
    /// Milliseconds until the next one.
    pub period_ms: u64,
    /// Age of the oldest unfinished sync in milliseconds, 0 when none is.
    pub oldest_sync_ms: u64,
    /// By how much the sender's timers are late, in milliseconds.
    pub lag_ms: u64,
    /// The sender's term.
    pub term: u64,
    /// Whether it leads in it.
    pub leads: bool,
    /// The last entry in its log.
    pub last: LastEntry,
    /// The election that made it leader, for a while after it.
    pub election: Option<Election>,
}

/// Sent with a heartbeat if there is anything to report.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultReport {
    /// The disk space that it lacks.
    pub disk_pressure: DiskPressure,
    /// How many of the other voters do not respond to it.
    pub unheard: u64,
}

/// Sent with a heartbeat if there is anything to report.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkReport {
    /// How many of the other voters respond to it over a link that has lost packets recently.
    pub lossy: u64,
    /// Whether the leader of its term has crashed, so that it has ended the leader lease.
    pub has_seen_crash: bool,
    /// Whether it leads the primary site, and rejects writes because its write gate is closed.
    pub is_gate_closed: bool,
}

/// What a node reports about its disk space.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskPressure {
    /// Its disk is nearly full.
    pub is_nearly_full: bool,
    /// It leads, and refuses proposals that need disk space.
    pub rejects_writes: bool,
}
