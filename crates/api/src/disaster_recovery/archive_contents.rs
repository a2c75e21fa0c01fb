//! What an archive contains, and whether it can be restored.

use serde::{Deserialize, Serialize};

use crate::{
    encoding::{As, Decimal},
    report_part::report_part,
};

/// The base backups in an archive. A restore starts from one of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct BaseList {
    /// The bases, the oldest first.
    pub bases: Vec<ListedBase>,
    /// Why later bases may be missing from the list; `None` if it is complete.
    pub incomplete: Option<String>,
}

report_part! {
    /// A base backup.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct ListedBase {
        /// The revision of the store in it.
        #[shown(Plain, column = "Revision")]
        #[serde(with = "As::<Decimal>")]
        pub revision: u64,
        /// The time of its last write, in milliseconds since 1970.
        #[shown(WriteTime, column = "Last write")]
        #[serde(deserialize_with = "As::<Decimal>::deserialize")]
        pub last_write_ms: u64,
        /// Its size.
        #[shown(Count, column = "Bytes")]
        #[serde(with = "As::<Decimal>")]
        pub bytes: u64,
        /// The hash of its state, in hexadecimal.
        #[shown(Plain, column = "State hash")]
        pub state_hash: String,
        /// The directory of its archive chain.
        #[shown(Plain, column = "Chain")]
        pub chain: String,
    }
}

/// A page of the writes that former primaries have reported as lost in a failover.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct LostWritePage {
    /// The writes, the oldest first. They include requests that were rejected or never acknowledged.
    pub writes: Vec<LostWrite>,
    /// The cursor for the next page; `None` after the last.
    pub cursor: Option<String>,
    /// On the last page: why later reports may be missing; `None` if the list is complete.
    pub incomplete: Option<String>,
}

/// A write that a failover lost.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct LostWrite {
    /// The directory of the archive chain that has the report.
    pub chain: String,
    /// Its time, user and command.
    pub write: String,
}

/// The result of reading a whole archive and comparing every state hash.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct BackupVerification {
    /// The directories of the archive chains that were read, the oldest first.
    pub chains: Vec<String>,
    /// The bases that were read.
    #[serde(with = "As::<Decimal>")]
    pub bases: u64,
    /// The segments that were applied.
    #[serde(with = "As::<Decimal>")]
    pub segments: u64,
    /// How often the state hash was compared.
    #[serde(with = "As::<Decimal>")]
    pub hashes_compared: u64,
    /// What cannot be restored, as sentences; the first hundred.
    pub problems: Vec<String>,
}
