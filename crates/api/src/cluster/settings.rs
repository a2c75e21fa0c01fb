//! The replicated settings, which hold for all nodes of a cluster.

use std::collections::BTreeMap;

use mainstay_kv_types::Settings;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::encoding::{As, Decimal, Encoding as _};

/// All settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(inline))]
#[serde(transparent)]
pub struct AllSettings(#[serde(with = "SettingsJson")] pub Settings);

/// All settings: sizes and counts are decimal strings, durations and percentages are numbers.
// The encoding of `Settings`.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Settings"))]
#[serde(remote = "Settings")]
struct SettingsJson {
    #[serde(with = "As::<Decimal>")]
    format: u64,
    #[serde(with = "As::<Decimal>")]
    quota_bytes: u64,
    quota_warning_percent: u64,
    #[serde(with = "As::<Decimal>")]
    key_bytes_max: u64,
    #[serde(with = "As::<Decimal>")]
    value_bytes_max: u64,
    #[serde(with = "As::<Decimal>")]
    txn_operations_max: u64,
    lease_ttl_ms_min: u64,
    session_ttl_ms: u64,
    idempotency_ttl_ms: u64,
    idempotency_share_percent: u64,
    heartbeat_ms: u64,
    election_timeout_ms_min: u64,
    election_timeout_ms_max: u64,
    #[serde(with = "As::<Decimal>")]
    compaction_revisions: u64,
    compaction_age_ms: u64,
    autopilot: bool,
    learner_stable_ms: u64,
    dead_after_ms: u64,
    read_only: bool,
}

/// A change of some settings; `format` is raised by upgrades only.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct SettingsChange {
    /// Logical bytes that the store may hold.
    #[serde(with = "As::<Option<Decimal>>", skip_serializing_if = "Option::is_none")]
    pub quota_bytes: Option<u64>,
    /// The share of the quota at which a warning is raised, in per cent.
    #[serde(with = "As::<Option<Decimal>>", skip_serializing_if = "Option::is_none")]
    pub quota_warning_percent: Option<u64>,
    /// Largest key in bytes.
    #[serde(with = "As::<Option<Decimal>>", skip_serializing_if = "Option::is_none")]
    pub key_bytes_max: Option<u64>,
    /// Largest value in bytes.
    #[serde(with = "As::<Option<Decimal>>", skip_serializing_if = "Option::is_none")]
    pub value_bytes_max: Option<u64>,
    /// Most operations of a transaction.
    #[serde(with = "As::<Option<Decimal>>", skip_serializing_if = "Option::is_none")]
    pub txn_operations_max: Option<u64>,
    /// Shortest time to live of a lease in milliseconds; shorter ones are raised to it.
    #[serde(with = "As::<Option<Decimal>>", skip_serializing_if = "Option::is_none")]
    pub lease_ttl_ms_min: Option<u64>,
    /// Replicated time without a write after which a session ends, in milliseconds.
    #[serde(with = "As::<Option<Decimal>>", skip_serializing_if = "Option::is_none")]
    pub session_ttl_ms: Option<u64>,
    /// Replicated time for which a bare idempotency key is kept, in milliseconds.
    #[serde(with = "As::<Option<Decimal>>", skip_serializing_if = "Option::is_none")]
    pub idempotency_ttl_ms: Option<u64>,
    /// Share of the quota that the table of idempotency keys may take, in per cent.
    #[serde(with = "As::<Option<Decimal>>", skip_serializing_if = "Option::is_none")]
    pub idempotency_share_percent: Option<u64>,
    /// Interval of the leader's heartbeats in milliseconds.
    #[serde(with = "As::<Option<Decimal>>", skip_serializing_if = "Option::is_none")]
    pub heartbeat_ms: Option<u64>,
    /// Shortest random wait before a campaign in milliseconds.
    #[serde(with = "As::<Option<Decimal>>", skip_serializing_if = "Option::is_none")]
    pub election_timeout_ms_min: Option<u64>,
    /// Longest random wait before a campaign, and the leader lease, in milliseconds.
    #[serde(with = "As::<Option<Decimal>>", skip_serializing_if = "Option::is_none")]
    pub election_timeout_ms_max: Option<u64>,
    /// The number of revisions that automatic compaction keeps readable; 0 for no limit.
    #[serde(with = "As::<Option<Decimal>>", skip_serializing_if = "Option::is_none")]
    pub compaction_revisions: Option<u64>,
    /// How long automatic compaction keeps a revision readable, in milliseconds; 0 for ever.
    #[serde(with = "As::<Option<Decimal>>", skip_serializing_if = "Option::is_none")]
    pub compaction_age_ms: Option<u64>,
    /// Whether the leader promotes learners and removes dead members automatically; otherwise it
    /// only reports what it would do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub autopilot: Option<bool>,
    /// How long a learner must keep up before it is promoted, in milliseconds.
    #[serde(with = "As::<Option<Decimal>>", skip_serializing_if = "Option::is_none")]
    pub learner_stable_ms: Option<u64>,
    /// How long a voter must be silent before it is removed, once its replacement is there, in
    /// milliseconds.
    #[serde(with = "As::<Option<Decimal>>", skip_serializing_if = "Option::is_none")]
    pub dead_after_ms: Option<u64>,
    /// Whether an operator made the cluster read-only; leases can still be renewed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_only: Option<bool>,
}

impl SettingsChange {
    /// Changes the given settings.
    pub fn apply(&self, settings: &mut Settings) {
        for (name, value) in self.values() {
            settings.replace(&name, value);
        }
    }

    /// The given settings by name; a switch is 0 or 1.
    #[must_use]
    pub fn values(&self) -> BTreeMap<String, u64> {
        let Ok(Value::Object(given)) = serde_json::to_value(self) else {
            unreachable!("a change is an object")
        };
        let number = |value: Value| match value {
            Value::Bool(is_on) => is_on.into(),
            other => Decimal::decode(other).expect("a setting is a switch or a number"),
        };
        given.into_iter().map(|(name, value)| (name, number(value))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_reaches_every_setting_but_the_format() {
        let mut all = serde_json::to_value(AllSettings(Settings::default())).expect("is written");
        let fields = all.as_object_mut().expect("is an object");
        for (number, (name, value)) in (1_000_u64..).zip(fields.iter_mut()) {
            *value = match value.as_bool() {
                Some(switch) => (!switch).into(),
                None if name == "format" => continue,
                None => number.into(),
            };
        }
        let wanted: AllSettings = serde_json::from_value(all.clone()).expect("is read");
        all.as_object_mut().expect("is an object").remove("format");
        let mut settings = Settings::default();
        serde_json::from_value::<SettingsChange>(all).expect("is read").apply(&mut settings);
        assert_eq!(settings, wanted.0);
    }

    #[test]
    fn a_change_leaves_the_other_settings() {
        let change: SettingsChange =
            serde_json::from_str(r#"{"heartbeat_ms":"70","read_only":true}"#).expect("reads");
        let mut settings = Settings::default();
        change.apply(&mut settings);
        let expected = Settings { heartbeat_ms: 70, read_only: true, ..Settings::default() };
        assert_eq!(settings, expected);
        assert!(serde_json::from_str::<SettingsChange>(r#"{"format":"3"}"#).is_err());
    }
}
