//! The replicated settings: all parameters that `apply` depends on.
//!
//! They are part of the state, set by a command and equal on every replica; a node's own
//! configuration only proposes the initial values. Timings are included so that all nodes agree on
//! them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::outcome::Refusal;

/// The longest time to live of a lease, as in etcd: 9,000,000,000 seconds.
pub const LEASE_TTL_MS_MAX: u64 = 9_000_000_000 * 1_000;

/// New values of some settings, by the names of their fields; a switch is 0 or 1.
pub type SettingValues = BTreeMap<String, u64>;

/// The settings of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The version of the rules that `apply` follows; raising it enables new rules.
    pub format: u64,
    /// Logical bytes that the store may hold.
    pub quota_bytes: u64,
    /// The share of the quota at which a warning is raised, in per cent.
    pub quota_warning_percent: u64,
    /// Largest key in bytes.
    pub key_bytes_max: u64,
    /// Largest value in bytes.
    pub value_bytes_max: u64,
    /// Most operations of a transaction.
    pub txn_operations_max: u64,
    /// Shortest time to live of a lease in milliseconds; shorter ones are raised to it.
    pub lease_ttl_ms_min: u64,
    /// Replicated time without a write after which a session ends, in milliseconds.
    pub session_ttl_ms: u64,
    /// Replicated time for which a bare idempotency key is kept, in milliseconds.
    pub idempotency_ttl_ms: u64,
    /// Share of the quota that the table of idempotency keys may take, in per cent.
    pub idempotency_share_percent: u64,
    /// Interval of the leader's heartbeats in milliseconds.
    pub heartbeat_ms: u64,
    /// Shortest random wait before a campaign in milliseconds.
    pub election_timeout_ms_min: u64,
    /// Longest random wait before a campaign, and the leader lease, in milliseconds.
    pub election_timeout_ms_max: u64,
    /// The number of revisions that automatic compaction keeps readable; 0 for no limit.
    pub compaction_revisions: u64,
    /// How long automatic compaction keeps a revision readable, in milliseconds; 0 for ever.
    pub compaction_age_ms: u64,
    /// Whether the leader promotes learners and removes dead members automatically; otherwise it
    /// only reports what it would do.
    pub autopilot: bool,
    /// How long a learner must keep up before it is promoted, in milliseconds.
    pub learner_stable_ms: u64,
    /// How long a voter must be silent before it is removed, once its replacement is there, in
    /// milliseconds.
    pub dead_after_ms: u64,
    /// Whether an operator made the cluster read-only: commands that clients start are refused,
    /// except for the renewal and revocation of leases.
    pub read_only: bool,
}

impl Default for Settings {
    /// The defaults, for a cluster in one site.
    fn default() -> Self {
        Self {
            format: 1,
            quota_bytes: 8 * 1024 * 1024 * 1024,
            quota_warning_percent: 80,
            key_bytes_max: 8 * 1024,
            value_bytes_max: 1024 * 1024 + 512 * 1024,
            txn_operations_max: 128,
            lease_ttl_ms_min: 1_000,
            session_ttl_ms: 10 * 60 * 1_000,
            idempotency_ttl_ms: 5 * 60 * 1_000,
            idempotency_share_percent: 10,
            heartbeat_ms: 50,
            election_timeout_ms_min: 150,
            election_timeout_ms_max: 300,
            compaction_revisions: 0,
            compaction_age_ms: 0,
            autopilot: true,
            learner_stable_ms: 10_000,
            dead_after_ms: 10 * 60 * 1_000,
            read_only: false,
        }
    }
}

impl Settings {
    /// The highest [`key_bytes_max`](Self::key_bytes_max).
    pub const KEY_BYTES_MAX: u64 = 64 * 1024;

    /// The highest [`value_bytes_max`](Self::value_bytes_max): a key and a value must fit into an
    /// entry, with room for a transaction around them.
    ///
    /// `apply` refuses settings above this and the other ceilings, so raising one needs a new
    /// replicated format.
    pub const VALUE_BYTES_MAX: u64 = 2 * 1024 * 1024;

    /// Changes one setting and returns its previous value; `None` if there is no such setting.
    pub fn replace(&mut self, name: &str, value: u64) -> Option<u64> {
        let switch = |setting| Some(u64::from(std::mem::replace::<bool>(setting, value != 0)));
        let number = match name {
            "quota_bytes" => &mut self.quota_bytes,
            "quota_warning_percent" => &mut self.quota_warning_percent,
            "key_bytes_max" => &mut self.key_bytes_max,
            "value_bytes_max" => &mut self.value_bytes_max,
            "txn_operations_max" => &mut self.txn_operations_max,
            "lease_ttl_ms_min" => &mut self.lease_ttl_ms_min,
            "session_ttl_ms" => &mut self.session_ttl_ms,
            "idempotency_ttl_ms" => &mut self.idempotency_ttl_ms,
            "idempotency_share_percent" => &mut self.idempotency_share_percent,
            "heartbeat_ms" => &mut self.heartbeat_ms,
            "election_timeout_ms_min" => &mut self.election_timeout_ms_min,
            "election_timeout_ms_max" => &mut self.election_timeout_ms_max,
            "compaction_revisions" => &mut self.compaction_revisions,
            "compaction_age_ms" => &mut self.compaction_age_ms,
            "learner_stable_ms" => &mut self.learner_stable_ms,
            "dead_after_ms" => &mut self.dead_after_ms,
            "autopilot" => return switch(&mut self.autopilot),
            "read_only" => return switch(&mut self.read_only),
            _ => return None,
        };
        Some(std::mem::replace(number, value))
    }

    /// All settings that can be changed, by name.
    #[must_use]
    pub fn values(&self) -> SettingValues {
        let values = [
            ("quota_bytes", self.quota_bytes),
            ("quota_warning_percent", self.quota_warning_percent),
            ("key_bytes_max", self.key_bytes_max),
            ("value_bytes_max", self.value_bytes_max),
            ("txn_operations_max", self.txn_operations_max),
            ("lease_ttl_ms_min", self.lease_ttl_ms_min),
            ("session_ttl_ms", self.session_ttl_ms),
            ("idempotency_ttl_ms", self.idempotency_ttl_ms),
            ("idempotency_share_percent", self.idempotency_share_percent),
            ("heartbeat_ms", self.heartbeat_ms),
            ("election_timeout_ms_min", self.election_timeout_ms_min),
            ("election_timeout_ms_max", self.election_timeout_ms_max),
            ("compaction_revisions", self.compaction_revisions),
            ("compaction_age_ms", self.compaction_age_ms),
            ("learner_stable_ms", self.learner_stable_ms),
            ("dead_after_ms", self.dead_after_ms),
            ("autopilot", self.autopilot.into()),
            ("read_only", self.read_only.into()),
        ];
        values.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// These settings with other `values`.
    ///
    /// # Errors
    /// [`Refusal::InvalidSetting`] if a name is unknown, or the result is not valid.
    pub fn with(&self, values: &SettingValues) -> Result<Self, Refusal> {
        let mut settings = self.clone();
        for (name, &value) in values {
            let unknown = || invalid(name, value, "there is no such setting".to_owned());
            settings.replace(name, value).ok_or_else(unknown)?;
        }
        settings.check().map(|()| settings)
    }

    /// Validates the settings.
    ///
    /// # Errors
    /// [`Refusal::InvalidSetting`] for the first invalid one.
    pub fn check(&self) -> Result<(), Refusal> {
        const OPERATIONS_MAX: u64 = 4_096;
        const ANY: u64 = u64::MAX;

        let ranges = [
            ("format", self.format, 1, ANY),
            ("quota_bytes", self.quota_bytes, 1, ANY),
            ("quota_warning_percent", self.quota_warning_percent, 1, 100),
            ("key_bytes_max", self.key_bytes_max, 1, Self::KEY_BYTES_MAX),
            ("value_bytes_max", self.value_bytes_max, 1, Self::VALUE_BYTES_MAX),
            ("txn_operations_max", self.txn_operations_max, 1, OPERATIONS_MAX),
            ("lease_ttl_ms_min", self.lease_ttl_ms_min, 1, LEASE_TTL_MS_MAX),
            ("session_ttl_ms", self.session_ttl_ms, 1, ANY),
            ("idempotency_ttl_ms", self.idempotency_ttl_ms, 1, ANY),
            ("idempotency_share_percent", self.idempotency_share_percent, 1, 100),
            ("heartbeat_ms", self.heartbeat_ms, 1, ANY),
            ("learner_stable_ms", self.learner_stable_ms, 1, ANY),
            ("dead_after_ms", self.dead_after_ms, 1_000, ANY),
        ];
        for (name, value, min, max) in ranges {
            if value < min || value > max {
                let why = if max == ANY {
                    format!("it is at least {min}")
                } else {
                    format!("it is from {min} to {max}")
                };
                return Err(invalid(name, value, why));
            }
        }
        if self.election_timeout_ms_min <= self.heartbeat_ms {
            let why = format!("it must be longer than heartbeat_ms, {} ms", self.heartbeat_ms);
            return Err(invalid("election_timeout_ms_min", self.election_timeout_ms_min, why));
        }
        if self.election_timeout_ms_max <= self.election_timeout_ms_min {
            let min = self.election_timeout_ms_min;
            let why = format!("it must be longer than election_timeout_ms_min, {min} ms");
            return Err(invalid("election_timeout_ms_max", self.election_timeout_ms_max, why));
        }
        Ok(())
    }

    /// The logical bytes that the table of idempotency keys may use.
    #[must_use]
    #[inline]
    pub const fn idempotency_bytes_max(&self) -> u64 {
        percent_of(self.quota_bytes, self.idempotency_share_percent)
    }

    /// The logical bytes at which a warning is raised.
    #[must_use]
    #[inline]
    pub const fn warning_bytes(&self) -> u64 {
        percent_of(self.quota_bytes, self.quota_warning_percent)
    }
}

/// Rounded down; exact, without overflow.
#[inline]
const fn percent_of(bytes: u64, percent: u64) -> u64 {
    (bytes / 100).saturating_mul(percent) + bytes % 100 * percent / 100
}

fn invalid(name: &str, value: u64, why: String) -> Refusal {
    Refusal::InvalidSetting { name: name.into(), value, why: why.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_of_a_quota_are_exact_and_do_not_overflow() {
        for (bytes, percent, share) in
            [(1_000, 80, 800), (999, 10, 99), (u64::MAX, 100, u64::MAX), (50, 1, 0)]
        {
            assert_eq!(percent_of(bytes, percent), share);
        }
    }

    #[test]
    fn the_first_settings_are_valid() {
        assert_eq!(Settings::default().check(), Ok(()));
    }

    #[test]
    fn each_setting_has_bounds_and_is_named() {
        let good = Settings::default;
        let cases = [
            ("format", Settings { format: 0, ..good() }),
            ("quota_bytes", Settings { quota_bytes: 0, ..good() }),
            ("quota_warning_percent", Settings { quota_warning_percent: 101, ..good() }),
            ("key_bytes_max", Settings { key_bytes_max: 0, ..good() }),
            ("value_bytes_max", Settings { value_bytes_max: 1 << 40, ..good() }),
            ("txn_operations_max", Settings { txn_operations_max: 0, ..good() }),
            ("lease_ttl_ms_min", Settings { lease_ttl_ms_min: u64::MAX, ..good() }),
            ("session_ttl_ms", Settings { session_ttl_ms: 0, ..good() }),
            ("idempotency_ttl_ms", Settings { idempotency_ttl_ms: 0, ..good() }),
            ("idempotency_share_percent", Settings { idempotency_share_percent: 0, ..good() }),
            ("heartbeat_ms", Settings { heartbeat_ms: 0, ..good() }),
            ("learner_stable_ms", Settings { learner_stable_ms: 0, ..good() }),
            ("dead_after_ms", Settings { dead_after_ms: 999, ..good() }),
            ("election_timeout_ms_min", Settings { election_timeout_ms_min: 50, ..good() }),
            ("election_timeout_ms_max", Settings { election_timeout_ms_max: 150, ..good() }),
        ];
        for (expected, settings) in cases {
            match settings.check() {
                Err(Refusal::InvalidSetting { name, .. }) => assert_eq!(&*name, expected),
                other => panic!("{expected}: {other:?}"),
            }
        }
    }
}
