//! The health and the versions of a node.

use serde::{Deserialize, Serialize};

/// The health of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Health {
    /// `healthy`, `degraded` or `unhealthy`.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["healthy", "degraded", "unhealthy"])))]
    pub status: String,
    /// `"true"` only if writes can succeed; as in etcd.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["true", "false"])))]
    pub health: String,
    /// The problem, or empty.
    pub reason: String,
    /// The individual checks.
    pub checks: Vec<HealthCheck>,
}

impl Health {
    /// The field `health` as a boolean.
    #[must_use]
    pub fn takes_writes(&self) -> bool {
        self.health == "true"
    }
}

/// One check of a node's health.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HealthCheck {
    /// The name of the check.
    pub name: String,
    /// Whether it passed.
    pub ok: bool,
    /// The details.
    pub detail: String,
}

/// The versions of a node.
// Only `mainstay` is required, so that a node that cannot join another release can name it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Version {
    /// The version of the program.
    pub mainstay: String,
    /// The version of etcd whose API it implements.
    #[serde(default)]
    pub etcdserver: String,
    /// etcd's cluster version.
    #[serde(default)]
    pub etcdcluster: String,
    /// etcd's storage version.
    #[serde(default)]
    pub storage: String,
}
