//! The requests that a node has refused.

use serde::{Deserialize, Serialize};

use crate::report_part::report_part;

/// Refused requests from the local history of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Refusals {
    /// Newest first.
    pub refusals: Vec<RefusedRequest>,
}

report_part! {
    /// One refused request.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct RefusedRequest {
        /// The time, in milliseconds since 1970 on the node's clock.
        #[shown(Time, column = "Time")]
        pub at_ms: u64,
        /// The user; empty if the client did not authenticate.
        #[shown(Plain, column = "User")]
        pub user: String,
        /// The address of the client.
        #[serde(default)]
        pub address: String,
        /// The name of the operation.
        #[shown(Plain, column = "Operation")]
        pub operation: String,
        /// The reason, as a sentence.
        #[shown(Plain, column = "Why")]
        pub why: String,
        /// The trace id of the request in hexadecimal, if it had one.
        pub trace_id: Option<String>,
        /// The refusals of any user just before this one that were not recorded, because a node records
        /// at most ten a second.
        pub skipped: u64,
    }
}
