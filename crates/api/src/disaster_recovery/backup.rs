//! The state of the cluster's archive.

use serde::{Deserialize, Serialize};

use crate::{
    encoding::{As, Decimal},
    report_part::report_part,
};

report_part! {
    /// The cluster's archive as a node sees it. Times are in milliseconds since 1970.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct Backup {
        /// Where the archive is, without credentials; `None` if this node has none.
        pub archive: Option<String>,
        /// The URL of the archive with its settings, as `restore --from` takes it; `None` if this node
        /// has none.
        pub url: Option<String>,
        /// The entries of this node's key file: the ids of its keys, and `clear` for no encryption. The
        /// first one writes.
        pub keys: Vec<String>,
        /// The chain that this node writes or follows, by the name of its directory; `None` if it is
        /// not known.
        pub chain: Option<String>,
        /// The cluster whose id names the archive: this one, or the first primary of its pair of sites.
        #[serde(with = "As::<Decimal>")]
        pub cluster_id: u64,
        /// Whether this node is the one that writes to the archive.
        #[shown(Plain, gauge = "mainstay_archive_writing")]
        pub archives: bool,
        /// The oldest point from which on every point can be restored, by the last inventory.
        pub oldest: Option<BackupPoint>,
        /// The newest point that can be restored.
        pub newest: Option<BackupPoint>,
        /// The points from before each change of roles that can be restored, the oldest first.
        pub earlier: Vec<BackupRange>,
        /// The time since the last inventory of the archive's objects; `None` before the first one.
        pub audit_age_ms: Option<u64>,
        /// The newest base.
        pub newest_base: Option<BackupPoint>,
        /// How long the oldest write that is not archived has been waiting.
        /// 0 on nodes that do not write the archive, until that is an alarm.
        #[shown(Duration, gauge = "mainstay_archive_lag_seconds")]
        pub lag_ms: f64,
        /// The bytes of log that are not archived yet, as far as this node knows.
        #[shown(Bytes, gauge = "mainstay_archive_log_bytes")]
        #[serde(with = "As::<Decimal>")]
        pub log_bytes: u64,
        /// The bytes of log that are kept for the archive; beyond them it gets a gap.
        #[serde(with = "As::<Decimal>")]
        pub log_bytes_max: u64,
        /// The failed attempts to use the archive since this node started.
        #[shown(Count, counter = "mainstay_archive_failures")]
        #[serde(with = "As::<Decimal>")]
        pub failures: u64,
        /// How often this node has found that some writes are missing from the archive.
        #[shown(Count, counter = "mainstay_archive_gaps")]
        #[serde(with = "As::<Decimal>")]
        pub gaps: u64,
        /// What is wrong: a fork, lost objects, or why the last attempt failed.
        pub trouble: Option<String>,
        /// The cluster that has taken over and ended this archive.
        #[serde(with = "As::<Option<Decimal>>")]
        pub successor: Option<u64>,
    }
}

/// Two points, and all between them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BackupRange {
    /// The first one.
    pub oldest: BackupPoint,
    /// The last one.
    pub newest: BackupPoint,
}

/// A point in the history of the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BackupPoint {
    /// The time of the newest write in it.
    pub time_ms: u64,
    /// The store's revision; `None` if the archive does not say.
    #[serde(with = "As::<Option<Decimal>>")]
    pub revision: Option<u64>,
    /// The store's sequence.
    #[serde(with = "As::<Decimal>")]
    pub sequence: u64,
    /// The log index of the last entry in it.
    #[serde(with = "As::<Decimal>")]
    pub log_index: u64,
}
