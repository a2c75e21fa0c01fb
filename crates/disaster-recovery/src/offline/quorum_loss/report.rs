//! What the surviving data directories show, for the operator to decide on a recovery.

use std::path::PathBuf;

use bytes::Bytes;
use mainstay_peer::member_record::MemberRecord;
use mainstay_storage::LogPosition;

/// The result of a survey, for the operator to decide on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryReport {
    /// The id of the old cluster.
    pub cluster_id: u64,
    /// The epoch of the old cluster.
    pub epoch: u64,
    /// The given directories.
    pub directories: Vec<DirectoryReport>,
    /// The index of the directory with the most complete log.
    pub best: usize,
    /// The members of the old cluster.
    pub members: Vec<MemberReport>,
    /// Whether the given directories are sound, and those of a quorum of the voters. Then no
    /// acknowledged write is missing, and the nodes can simply be started.
    pub is_quorum: bool,
    /// The number of entries after the saved commit index of the best directory. The recovery keeps
    /// them, whether they were acknowledged or not.
    pub undecided: u64,
    /// The keys whose values cannot be read.
    pub lost_keys: Vec<Bytes>,
    /// The store's revision.
    pub revision: u64,
    /// The wall clock at the last write, in milliseconds since 1970; 0 if there was none.
    pub wall_ms: u64,
}

/// One of the given directories.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirectoryReport {
    /// Its path.
    pub path: PathBuf,
    /// The id of its node.
    pub node_id: u64,
    /// The name of its node.
    pub name: String,
    /// The last entry of its log.
    pub last: Option<LogPosition>,
    /// The saved commit index.
    pub committed: Option<LogPosition>,
    /// Whether the last write was torn by a power loss or is damaged. It is ignored.
    pub torn: bool,
    /// Whether the node was removed from its cluster.
    pub removed: bool,
    /// What is wrong with it, as clauses. If anything is, [`Self::last`] is its last intact entry.
    pub damage: Vec<String>,
}

/// A member of the old cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberReport {
    /// The node id.
    pub id: u64,
    /// Its member record.
    pub record: MemberRecord,
    /// Whether it is a voter.
    pub voter: bool,
    /// Whether its directory is among the given ones.
    pub is_given: bool,
}
