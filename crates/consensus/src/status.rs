//! The status of a node and its cluster, as one cheap value.
//!
//! [`known_leader`] is the part that tasks wait on, and [`election_history`] keeps past elections.

pub(crate) mod election_history;
pub(crate) mod known_leader;

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use mainstay_failure_detector::IgnoredCounts;
use mainstay_peer::{connection::traffic::PeerByteCounts, member_record::MemberRecord};
use mainstay_replica::{histogram::DurationCounts, versions::PeerVersions};

/// The role of a node in the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Role {
    /// Not in a cluster, or removed from it.
    #[default]
    Outsider,
    /// Receives the log and has no vote.
    Learner,
    /// Follows a leader or waits for one.
    Follower,
    /// Campaigns.
    Candidate,
    /// Leads.
    Leader,
}

/// A member, as this node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberStatus {
    /// The node id.
    pub id: u64,
    /// Its record.
    pub record: MemberRecord,
    /// Whether it is a voter.
    pub voter: bool,
    /// Whether it responded within the last second; for this node, whether it works.
    pub healthy: bool,
}

/// Why writes are refused while reads are served. The list is complete, whichever crate detects the
/// reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadOnlyReason {
    /// For one leader lease, this node has not heard of a leader with a quorum: there is none, or
    /// the node is cut off. [`Status::unavailable_reason`] says which, as far as that can be known.
    NoQuorum,
    /// The store is at its quota.
    Quota,
    /// The disks of too many voters are nearly full. Requests that free space are still accepted.
    DiskReserve,
    /// A write or sync failed, or an entry cannot be applied; it lasts until a restart.
    StorageFailed,
    /// An operator refuses writes with the setting `read_only`.
    Operator,
    /// An import is in progress.
    Import,
    /// The site is a standby, or cannot prove that no other site has taken over.
    DisasterRecovery,
    /// The stores of the voters differ, and no majority agrees.
    Disputed,
    /// The store follows a format that is too old for writes, and the leader has not raised it.
    OldFormat,
}

impl ReadOnlyReason {
    /// The name of the reason in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NoQuorum => "no_quorum",
            Self::Quota => "quota",
            Self::DiskReserve => "disk_reserve",
            Self::StorageFailed => "storage_failed",
            Self::Operator => "operator",
            Self::Import => "import",
            Self::DisasterRecovery => "disaster_recovery",
            Self::Disputed => "disputed",
            Self::OldFormat => "old_format",
        }
    }

    /// All reasons.
    pub const ALL: [Self; 9] = [
        Self::NoQuorum,
        Self::Quota,
        Self::DiskReserve,
        Self::StorageFailed,
        Self::Operator,
        Self::Import,
        Self::DisasterRecovery,
        Self::Disputed,
        Self::OldFormat,
    ];

    /// What this reason means for the data and for reads, as a clause for an error message.
    pub(crate) const fn consequence(self) -> &'static str {
        match self {
            Self::NoQuorum => "the data is safe if the voters keep theirs, only stale reads go on",
            Self::StorageFailed | Self::DisasterRecovery => "only stale reads go on",
            Self::Disputed => "only stale reads go on, and they may be wrong",
            _ => "the data is safe, reads go on",
        }
    }

    /// Why writes are refused, as a clause for an error message.
    #[must_use]
    pub const fn why(self) -> &'static str {
        match self {
            Self::NoQuorum => "this node has no contact with a quorum",
            Self::Quota => "the store is at its quota",
            Self::DiskReserve => "the disks of too many nodes are nearly full",
            Self::StorageFailed => "the storage of this node failed",
            Self::Operator => "an operator made the cluster read-only",
            Self::Import => "an import is filling the cluster",
            Self::Disputed => "the stores of the voters differ, and no majority agrees",
            Self::OldFormat => "the data format in force is older than that of release 0.1.4",
            Self::DisasterRecovery => {
                "this site is not the primary, or cannot prove that it still is"
            }
        }
    }

    /// What an operator can do about it, as a clause for an error message.
    #[must_use]
    pub const fn remedy(self) -> &'static str {
        match self {
            Self::NoQuorum => {
                "ask another node, this one may be cut off; if none takes writes, bring voters back: \
                 mainstay status shows who is missing"
            }
            Self::Quota => "delete what is not needed, then compact, or raise quota_bytes",
            Self::DiskReserve => {
                "delete what is not needed, then compact, or make room on the disks of the data directories"
            }
            Self::StorageFailed => {
                "other nodes may take writes; mainstay status says whether to restart this one"
            }
            Self::Operator => "mainstay read-only off lets writes in again",
            Self::Import => "it ends with the import: repeat mainstay import-etcd to go on with it",
            Self::DisasterRecovery => {
                "mainstay status shows the cause; with two sites, use the primary site"
            }
            Self::OldFormat => {
                "use a node that runs 0.1.4; mainstay doctor names the members that hold the format \
                 up, because they are down or run an older release"
            }
            Self::Disputed => {
                "bring missing voters back; if that does not end it, restart one voter after the \
                 other, which loads its store from its disk again; if a voter has lost its data and \
                 cannot start, nothing can confirm the data of the others: restore the cluster, or \
                 restart them once more to go on with their data, which may be wrong"
            }
        }
    }
}

/// Why requests to a node wait for long, although it knows a leader with a quorum.
///
/// Its text names no member, because probes show it to every client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
pub enum LogFault {
    /// The leader responds to this node, but sends it nothing.
    #[display(
        "this node reaches the leader, but gets no entries from it; the leader may be \
         unable to connect to this node's peer address"
    )]
    NoAppends,
    /// This node has no working connection for passing requests on to the leader.
    #[display("this node cannot connect to the leader to forward requests")]
    CannotForward,
    /// The link between this node and the leader loses large messages.
    #[display(
        "large writes through this node fail, because its link to the leader loses large messages"
    )]
    LinkLosesLarge,
    /// This node leads, and the links that pass large messages leave it no quorum.
    #[display("large writes do not commit, because the leader's links lose large messages")]
    QuorumLosesLarge,
    /// The leader has had entries for seconds, and has not committed them.
    #[display("the leader has not committed its entries for several seconds")]
    NotCommitting,
    /// This node has applied nothing for seconds, although entries are committed.
    #[display("this node has not applied the committed entries for several seconds")]
    Stuck,
    /// This node applies entries, but is seconds behind.
    #[display("this node is several seconds behind the leader's log")]
    Behind,
    /// The log has not reached this node yet since its start, or since it was without a leader.
    #[display("this node has not caught up with the leader's log yet")]
    CatchingUp,
}

/// A running member to which the leader cannot send its log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicationFailure {
    /// Its id.
    pub member: u64,
    /// The peer address that is dialled.
    pub address: String,
    /// For how long it has been failing.
    pub failing_for: Duration,
    /// The last error within that time.
    pub error: Option<Arc<str>>,
    /// Whether a test has shown that the link loses large messages.
    pub loses_large_messages: bool,
}

impl fmt::Display for ReplicationFailure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = &self.address;
        let seconds = self.failing_for.as_secs();
        if self.loses_large_messages {
            write!(
                formatter,
                "the link to {address} has been losing large messages for {seconds} s while small ones arrive, which suggests a wrong MTU"
            )?;
        } else {
            write!(formatter, "replication to {address} has made no progress for {seconds} s")?;
        }
        if let Some(error) = &self.error {
            write!(formatter, "; the last error is: {error}")?;
        }
        Ok(())
    }
}

/// A snapshot of what a node knows; cheap to clone.
#[derive(Debug, Clone)]
pub struct Status {
    /// The cluster, 0 without one.
    pub cluster_id: u64,
    /// The epoch, 0 without a cluster.
    pub epoch: u64,
    /// This node.
    pub node_id: u64,
    /// The role of this node.
    pub role: Role,
    /// The term.
    pub term: u64,
    /// The leader, if it is known and responded to this node within the last second.
    pub leader: Option<u64>,
    /// All members by id; empty without a cluster.
    pub members: Arc<BTreeMap<u64, MemberStatus>>,
    /// Index of the last entry in this node's log.
    pub last_log_index: u64,
    /// Index of the last committed entry this node knows of.
    pub committed_index: u64,
    /// Index of the last applied entry.
    pub applied_index: u64,
    /// Index of the last entry in the newest snapshot.
    pub snapshot_index: u64,
    /// The voters that respond and keep up with the log, minus the quorum; negative when writes cannot
    /// succeed.
    pub failures_tolerated: i64,
    /// Whether a quorum follows a leader right now, as far as this node can know: it leads and a
    /// quorum responded to it within a leader lease, or it hears a leader that says so. False
    /// during an election, on a node that is cut off, and under a leader that lost its quorum and
    /// does not know it yet.
    pub has_quorum: bool,
    /// Why requests wait for long although the cluster has a leader; `None` if its storage or store explains it.
    pub log_fault: Option<LogFault>,
    /// Whether this node's own disk is nearly full. That alone does not refuse writes: see
    /// `read_only`.
    pub disk_nearly_full: bool,
    /// Why this node refuses writes, as far as consensus knows. The store checks its quota itself.
    pub read_only: Option<ReadOnlyReason>,
    /// The number of leader changes that this node has seen since it started.
    pub leader_changes: u64,
    /// Why the node cannot serve, as a sentence, if there is a reason.
    pub unavailable_reason: Option<Arc<str>>,
}

/// The positions of a node; log indexes are `None` before the first entry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RaftPosition {
    /// The role of this node.
    pub role: Role,
    /// The term.
    pub term: u64,
    /// The leader, if one is known.
    pub leader: Option<u64>,
    /// The last entry in this node's log.
    pub last: Option<u64>,
    /// The last committed entry this node knows of.
    pub committed: Option<u64>,
    /// The last applied entry.
    pub applied: Option<u64>,
    /// The last entry in the newest snapshot.
    pub snapshot: Option<u64>,
    /// The last entry that was purged.
    pub purged: Option<u64>,
}

/// Counters of one node, for metrics.
#[derive(Debug, Clone, Default)]
pub struct Counters {
    /// The number of proposals that wait for their outcome on this node.
    pub proposals_pending: u64,
    /// The number of proposals that were refused or have an unknown outcome.
    pub proposals_failed: u64,
    /// Proposals of this node that were committed.
    pub proposals_committed: u64,
    /// The number of failed requests for a read index.
    pub read_indexes_failed: u64,
    /// Batches whose apply took longer than 100 ms.
    pub slow_applies: u64,
    /// The number of batches.
    pub batches: u64,
    /// Entries in all batches.
    pub batched_entries: u64,
    /// The durations of the batches in which committed entries were applied.
    pub apply_times: DurationCounts,
    /// Round trip of the newest completed ping, by peer.
    pub peer_round_trips: BTreeMap<u64, Duration>,
    /// Round trips of all completed pings, by peer.
    pub peer_round_trip_times: BTreeMap<u64, DurationCounts>,
    /// Bytes exchanged with the members, by member.
    pub peer_bytes: BTreeMap<u64, PeerByteCounts>,
    /// The versions that each member announced in its last handshake.
    pub peer_versions: BTreeMap<u64, PeerVersions>,
    /// Calls to a peer that failed, by peer.
    pub peer_failures: BTreeMap<u64, u64>,
    /// Elections that this node has seen since it started, by the name of the cause.
    pub elections_by_cause: BTreeMap<&'static str, u64>,
    /// The number of pre-votes that this node requested.
    pub campaigns: u64,
    /// The actions of autopilot on this node as the leader, by name.
    pub autopilot_actions: BTreeMap<&'static str, u64>,
    /// The number of hand-overs that this node refused as the leader.
    pub hand_overs_refused: u64,
    /// The number of heartbeats that this node sent, to all peers in total.
    pub heartbeats_sent: u64,
    /// The number of heartbeats that were received but not used, by peer.
    pub heartbeats_ignored: BTreeMap<u64, IgnoredCounts>,
}
