//! Used space and the quota.
//!
//! Bytes are counted logically, so that all replicas agree: key + value + 64 for each version, the
//! encoded outcome + 64 for each kept outcome, 64 for each session and lease. At its quota the
//! store refuses commands that make it grow. Deletions, compaction and leases continue, and the
//! alarm clears by itself once there is room again.

use crate::Settings;

/// Used space and the quota, in logical bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuotaUsage {
    /// The used bytes.
    pub bytes: u64,
    /// The quota.
    pub quota_bytes: u64,
    /// Whether the warning threshold is reached.
    pub warning: bool,
    /// Whether the quota is reached: writes that make the store grow are refused.
    pub full: bool,
}

impl QuotaUsage {
    pub(crate) const fn new(bytes: u64, settings: &Settings) -> Self {
        Self {
            bytes,
            quota_bytes: settings.quota_bytes,
            warning: bytes >= settings.warning_bytes(),
            full: bytes >= settings.quota_bytes,
        }
    }
}
