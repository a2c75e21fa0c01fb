//! What a node does about damage to its own data, and what it has done.

use serde::{Deserialize, Serialize};

use crate::report_part::report_part;

report_part! {
    /// The repairs of one node.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct Repairs {
        /// The option `repair`: `off`, `observe` or `on`.
        #[shown(Plain, column = "Repair")]
        pub mode: String,
        /// `idle`, `observing`, `waiting`, `running`, `gave_up` or `lost_writes`.
        #[shown(Plain, column = "Phase")]
        pub phase: String,
        /// What the node is doing and why; empty while idle.
        #[shown(Plain, column = "Detail")]
        pub detail: String,
        /// The number of damaged files that are kept in its data directory.
        pub kept_files: u32,
        /// From its local history, newest first.
        pub events: Vec<RepairEvent>,
    }
}

report_part! {
    /// One step of a repair.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct RepairEvent {
        /// The time, in milliseconds since 1970 on the node's clock.
        #[shown(Time, column = "Time")]
        pub at_ms: u64,
        /// The step in one word, such as `found`, `kept`, `repaired` or `gave_up`.
        #[shown(Plain, column = "Step")]
        pub step: String,
        /// What happened.
        #[shown(Plain, column = "What")]
        pub text: String,
    }
}
