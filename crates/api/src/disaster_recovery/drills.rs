//! Restore drills: regular tests of the archive.

use serde::{Deserialize, Serialize};

use crate::{
    encoding::{As, Decimal},
    report_part::report_part,
};

/// The latest drills of a node, newest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Drills {
    /// The drills.
    pub drills: Vec<Drill>,
}

report_part! {
    /// One restore into a scratch directory.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    #[serde(default)]
    pub struct Drill {
        /// When it began, in milliseconds since 1970.
        #[shown(Time, column = "Began")]
        #[serde(deserialize_with = "As::<Decimal>::deserialize")]
        pub started_ms: u64,
        /// `newest` or `random`: which point was restored.
        #[shown(Plain, column = "Point")]
        pub point: String,
        /// The restored revision; 0 if it failed.
        #[shown(Plain, column = "Revision")]
        #[serde(with = "As::<Decimal>")]
        pub revision: u64,
        /// How often the state hash was compared with the cluster's.
        #[serde(with = "As::<Decimal>")]
        pub hashes_compared: u64,
        /// How long the restore took: the time after which a lost cluster would be back (RTO).
        #[shown(Duration, column = "Took")]
        pub restore_ms: u64,
        /// The time span of the writes that would have been lost with the cluster (RPO).
        /// It is the age of the newest archived write if later ones were not archived, else 0.
        #[shown(Duration, column = "Lost")]
        pub lost_ms: u64,
        /// Why it failed.
        pub error: Option<String>,
    }
}

/// The response to a request for a drill.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DrillStarted {
    /// Whether a drill begins now; false if one was running already.
    pub started: bool,
}
