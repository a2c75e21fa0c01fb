//! What a node does about damage to its own data, and what it has done.

use serde::{Deserialize, Serialize};

/// The repairs of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Repairs {
    /// The option `repair`: `off`, `observe` or `on`.
    pub mode: String,
    /// `idle`, `observing`, `waiting`, `running`, `gave_up` or `lost_writes`.
    pub phase: String,
    /// What the node is doing and why; empty while idle.
    pub detail: String,
    /// The number of damaged files that are kept in its data directory.
    pub kept_files: u32,
    /// From its local history, newest first.
    pub events: Vec<RepairEvent>,
}

/// One step of a repair.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct RepairEvent {
    /// The time, in milliseconds since 1970 on the node's clock.
    pub at_ms: u64,
    /// The step in one word, such as `found`, `kept`, `repaired` or `gave_up`.
    pub step: String,
    /// What happened.
    pub text: String,
}
