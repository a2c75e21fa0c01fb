//! The diagnosis of a cluster, with what to do about each problem.

use serde::{Deserialize, Serialize};

/// The results of all checks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Diagnosis {
    /// The worst status of a finding.
    pub status: String,
    /// The findings.
    pub findings: Vec<Finding>,
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Finding {
    /// `ok`, `warn` or `fail`.
    pub status: String,
    /// The name of the check.
    pub check: String,
    /// The node that was checked; `-` for the whole cluster.
    pub node: String,
    /// The observed state.
    pub found: String,
    /// What to do about it; empty if there is no problem.
    pub remedy: String,
}
