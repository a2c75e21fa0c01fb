//! What a restored or recovered cluster remembers of the cluster that it continues.

use serde::{Deserialize, Serialize};

use crate::site::HighWaterMarks;

/// Where a cluster that was made from old data continues its archive.
///
/// It is written once, with the cluster's first snapshot, and is no part of the hash.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterOrigin {
    /// The time line that it continues, named by the cluster with which that began.
    pub time_line: u64,
    /// The archive chain that it has to end before its first write.
    pub chain: u64,
    /// How far that chain went when the cluster was made; `None` if the archive was not read.
    pub seen: Option<SeenChain>,
    /// The sequence of the old state. Later writes of the time line were given up.
    pub kept_sequence: u64,
    /// The sequence up to which it has the writes of the data directory that it has replaced, if that does
    /// not follow from `kept_sequence` and the archive.
    pub kept_of_directory: Option<u64>,
    /// The sequence and the revision at which the cluster began.
    pub first: HighWaterMarks,
}

/// How far an archive chain went.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenChain {
    /// The number of its newest segment; 0 if it had none.
    pub segment: u64,
    /// The log index of its newest base backup; 0 if it had none.
    pub base_index: u64,
}
