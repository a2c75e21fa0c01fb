//! The limits by which a node protects itself from overload.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    encoding::{As, Decimal},
    report_part::report_part,
};

/// The limits of a node, and what they have done since its start.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Protection {
    /// All settings in force.
    pub settings: BTreeMap<String, String>,
    /// The keys of those whose value is stored in the cluster, and so outlasts a restart.
    #[serde(default)]
    pub stored: Vec<String>,
    /// The requests that met each limit.
    pub limits: Vec<LimitReport>,
}

report_part! {
    /// The requests that met a limit.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct LimitReport {
        /// The limit.
        #[shown(Plain, column = "Limit")]
        pub name: String,
        /// The requests that a limit refused.
        #[shown(Count, column = "Refused", counter = "mainstay_admission_refused")]
        #[serde(with = "As::<Decimal>")]
        pub refused: u64,
        /// Requests that were delayed by a limit.
        #[shown(Count, column = "Delayed", counter = "mainstay_admission_delayed")]
        #[serde(with = "As::<Decimal>")]
        pub delayed: u64,
        /// Requests that exceeded a limit, but were served because the limit is not enforced.
        #[shown(Count, column = "Observed", counter = "mainstay_admission_observed")]
        #[serde(with = "As::<Decimal>")]
        pub observed: u64,
    }
}

/// A change of protection settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ProtectionChange {
    /// The settings to change; the value `default` resets one.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
}
