//! The values from which a measurement is a warning or critical.
//!
//! `doctor`, `status` and the facts of a node all judge by these. `docs/reference/conditions.md`
//! lists them; change both together.

use crate::state::Severity;

pub(crate) const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// The limits of a measurement that is the worse the higher it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Threshold<T> {
    /// The least value that is a warning.
    pub warning: T,
    /// The least value that is critical, if any is.
    pub critical: Option<T>,
}

impl<T: PartialOrd + Copy> Threshold<T> {
    /// What follows from `measured`.
    #[must_use]
    pub fn judge(self, measured: T) -> Severity {
        if self.critical.is_some_and(|critical| measured >= critical) {
            Severity::Critical
        } else if measured >= self.warning {
            Severity::Warning
        } else {
            Severity::Ok
        }
    }
}

/// The 99th percentile of a node's syncs: writes are slow, or the disk is not supported.
pub const SYNC_MS: Threshold<f64> = Threshold { warning: 10.0, critical: Some(1_000.0) };

/// A disk whose oldest sync has been pending for this long hangs.
pub const STALLED_SYNC_MS: f64 = 1_000.0;

/// The difference between two wall clocks: logs and backups are hard to compare, or one is wrong.
pub const CLOCK_DIFFERENCE_MS: Threshold<u64> = Threshold { warning: 500, critical: Some(30_000) };

/// A round trip of half of what is supported. A fact of the node names one beyond that.
pub const ROUND_TRIP_MS: Threshold<f64> = Threshold { warning: 500.0, critical: None };

/// The committed entries that a node has not applied.
pub const LAG_ENTRIES: Threshold<u64> = Threshold { warning: 10_000, critical: None };

/// The delay of a node's timers: it is too busy, or may cause elections.
pub const SCHEDULING_LAG_MS: Threshold<f64> = Threshold { warning: 20.0, critical: Some(100.0) };

/// The changes of leader within [`ELECTIONS_PERIOD_MS`] that nobody has asked for.
pub const UNPLANNED_ELECTIONS: Threshold<usize> = Threshold { warning: 4, critical: None };

/// See [`UNPLANNED_ELECTIONS`].
pub const ELECTIONS_PERIOD_MS: u64 = 15 * 60 * 1_000;

/// The fraction of one of its limits that a node uses.
pub const CAPACITY_SHARE: Threshold<f64> = Threshold { warning: 0.8, critical: Some(0.95) };

/// An archive in trouble is critical once a write has waited for it for longer than this.
pub const ARCHIVE_LAG_MS: f64 = 60_000.0;

/// A node with a certificate that has less time left states that as a fact, which alerts.
pub const CERTIFICATE_ALERT_MS: u64 = 14 * DAY_MS;

/// A certificate should have been renewed 30 days before its end; from 3 days before, clients may
/// soon be refused.
#[must_use]
pub const fn of_certificate(left_ms: u64) -> Severity {
    match left_ms / DAY_MS {
        0..3 => Severity::Critical,
        3..30 => Severity::Warning,
        _ => Severity::Ok,
    }
}

/// A disk should have a GiB free, and room for two snapshots: a new one is written before the old
/// one is deleted.
#[must_use]
pub fn of_free_space(free_bytes: u64, store_bytes: u64) -> Severity {
    let expected = store_bytes.saturating_mul(2).max(1 << 30);
    if free_bytes < expected { Severity::Warning } else { Severity::Ok }
}

#[cfg(test)]
mod tests {
    use super::{Severity::*, *};

    #[test]
    fn a_threshold_counts_from_its_value_on() {
        let judged = [9.9, 10.0, 999.9, 1_000.0].map(|ms| SYNC_MS.judge(ms));
        assert_eq!(judged, [Ok, Warning, Warning, Critical]);
        assert_eq!(LAG_ENTRIES.judge(u64::MAX), Warning);
    }

    #[test]
    fn a_certificate_is_a_warning_before_it_alerts_and_alerts_before_it_is_critical() {
        let left_ms =
            [30 * DAY_MS, 30 * DAY_MS - 1, CERTIFICATE_ALERT_MS, 3 * DAY_MS, 3 * DAY_MS - 1];
        assert_eq!(left_ms.map(of_certificate), [Ok, Warning, Warning, Warning, Critical]);
    }
}
