//! What a node uses of its resources.

use serde::{Deserialize, Serialize};

use crate::{
    encoding::{As, Decimal},
    report_part::report_part,
};

report_part! {
    /// What a node uses of its resources, and their limits. Rates follow from two responses.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct Capacity {
        /// The time since the node started.
        #[shown(Duration, gauge = "mainstay_uptime_seconds")]
        pub uptime_ms: f64,
        /// How long a thread of its event loop has been busy, on average.
        pub busy_ms: f64,
        /// The log entries that it has applied.
        #[serde(with = "As::<Decimal>")]
        pub applied_index: u64,
        /// The resident memory of the process.
        /// `None` if unknown.
        #[shown(Bytes, gauge = "process_resident_memory_bytes")]
        #[serde(with = "As::<Option<Decimal>>")]
        pub memory_bytes: Option<u64>,
        /// The memory limit of this node.
        /// `None` if unknown.
        #[shown(Bytes, gauge = "mainstay_memory_limit_bytes")]
        #[serde(with = "As::<Option<Decimal>>")]
        pub memory_bytes_max: Option<u64>,
        /// The logical bytes of its store.
        #[serde(with = "As::<Decimal>")]
        pub store_bytes: u64,
        /// The quota in logical bytes.
        #[serde(with = "As::<Decimal>")]
        pub quota_bytes: u64,
        /// The bytes of its log.
        #[serde(with = "As::<Decimal>")]
        pub log_bytes: u64,
        /// The free space of its disk; `None` if unknown.
        #[serde(with = "As::<Option<Decimal>>")]
        pub disk_free_bytes: Option<u64>,
        /// The open client connections.
        #[shown(Count, gauge = "mainstay_http_connections")]
        pub connections: u64,
        /// The most client connections that this node accepts.
        #[shown(Count, gauge = "mainstay_http_connections_max")]
        pub connections_max: u64,
    }
}
