//! The stored rules of an archive and of a pair of sites, and the requests that change them.

use serde::{Deserialize, Serialize};

use crate::{
    encoding::{As, Decimal},
    node::warnings::OptionDifference,
};

/// The rules as a node has them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct PairStatus {
    /// Whether the rules are stored; until then they are this node's own options.
    pub stored: bool,
    /// Whether this node belongs to the primary, which takes changes of the rules.
    pub is_primary: bool,
    /// The name of this node.
    pub node: String,
    /// The primary, and after it the standby once that is known.
    pub sites: Vec<PairSite>,
    /// Where the primary archives.
    pub archive: Option<String>,
    /// The ids of the primary's keys for the archive; the first one encrypts.
    pub archive_keys: Vec<String>,
    /// When a write is acknowledged: `before`, `bounded` or `after`.
    pub archive_ack: String,
    /// The days for which every point can be restored.
    pub archive_days: u64,
    /// The days for which one base a day is kept.
    pub archive_daily_days: u64,
    /// The URLs of the witness; empty without one.
    pub witness: Vec<String>,
    /// The cluster of the witness, once it has responded.
    #[serde(with = "As::<Option<Decimal>>")]
    pub witness_cluster_id: Option<u64>,
    /// Automatic failover: `off`, `observe` or `on`.
    pub failover: String,
    /// For how much longer automatic failover is paused.
    pub failover_paused_ms: Option<u64>,
    /// The time to live of the primary's permit.
    pub permit_ttl_ms: u64,
    /// The options of this node that differ from the rules.
    pub differences: Vec<OptionDifference>,
}

/// A site of a pair.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct PairSite {
    /// Its name; may be empty.
    pub name: String,
    /// Its cluster.
    #[serde(with = "As::<Decimal>")]
    pub cluster_id: u64,
}

/// The request to use another witness.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct WitnessRequest {
    /// The URLs for clients of the new witness.
    pub endpoints: Vec<String>,
    /// Only checks it, and says what it would do.
    pub dry_run: bool,
}

/// New values of some rules; those that are left out stay.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct RulesRequest {
    /// When a write is acknowledged: `before`, `bounded` or `after`.
    pub archive_ack: Option<String>,
    /// Automatic failover: `off`, `observe` or `on`.
    pub failover: Option<String>,
    /// The time to live of the primary's permit.
    pub permit_ttl_ms: Option<u64>,
    /// The days for which every point can be restored.
    pub archive_days: Option<u64>,
    /// The days for which one base a day is kept.
    pub archive_daily_days: Option<u64>,
    /// Only checks it, and says what it would do.
    pub dry_run: bool,
}

/// The request to pause automatic failover.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct PauseRequest {
    /// For how long, from now; an hour if it is left out.
    pub duration_ms: Option<u64>,
    /// Only checks it, and says what it would do.
    pub dry_run: bool,
}

/// What a change of the rules, a pause or a cancellation did or would do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct PairPlan {
    /// Whether nothing was changed.
    pub dry_run: bool,
    /// Its steps.
    pub steps: Vec<String>,
}
