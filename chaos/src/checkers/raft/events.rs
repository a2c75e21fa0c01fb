//! The events and states that the simulation reports for each node.
//!
//! [`ObservedRaftState`] is cheap and may be reported after every simulated step; an unchanged
//! state costs one comparison. [`RaftNodeEvent`]s are reported in the order in which they happened
//! on the node, before the acknowledgements that depend on them.
//!
//! Nodes are numbered from 0 by the simulation. A number identifies a host, and stays the same if
//! the data directory and thus the node id changes.

use std::collections::BTreeSet;

use crate::timeline::Role;

/// The Raft state of a node. Positions are log indexes; `None` means no entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObservedRaftState {
    /// The Raft role.
    pub role: Role,
    /// The highest term it has seen.
    pub term: u64,
    /// The last entry in its log, in memory or on disk.
    pub last: Option<u64>,
    /// The last entry that the node knows to be committed.
    pub committed: Option<u64>,
    /// The last entry that its store has applied.
    pub applied: Option<u64>,
    /// The last entry in its newest snapshot.
    pub snapshot: Option<u64>,
    /// The last entry that was purged from its log because a snapshot covers it.
    pub purged: Option<u64>,
}

/// Identifies an entry without its payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryDigest {
    /// Its log index.
    pub index: u64,
    /// The term in which it was proposed.
    pub term: u64,
    /// A hash of its payload.
    pub hash: u64,
}

/// A term and the node's vote in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Vote {
    /// The term.
    pub term: u64,
    /// The candidate that got the vote; `None` if the node only saw the term, or follows its
    /// elected leader.
    pub voted_for: Option<u32>,
}

/// A membership configuration from the log. Members are identified by node id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MembershipConfig {
    /// The sets of voters, each of which needs a majority; two sets in a joint configuration.
    pub voters: Vec<BTreeSet<u64>>,
    /// The members without a vote.
    pub learners: BTreeSet<u64>,
    /// The members that were added through the etcd API, which promotes without a waiting time.
    pub reserved: BTreeSet<u64>,
}

impl MembershipConfig {
    /// Whether the node is a voter.
    #[must_use]
    pub fn is_voter(&self, id: u64) -> bool {
        self.voters.iter().any(|set| set.contains(&id))
    }

    /// Voters and learners.
    #[must_use]
    pub fn members(&self) -> BTreeSet<u64> {
        self.voters.iter().flatten().chain(&self.learners).copied().collect()
    }

    /// Whether the condition holds for a majority of each set of voters.
    pub fn has_majority(&self, mut which: impl FnMut(u64) -> bool) -> bool {
        self.voters.iter().all(|set| {
            let count = set.iter().filter(|id| which(**id)).count();
            count > set.len() / 2
        })
    }
}

/// An event on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RaftNodeEvent {
    /// The process started and read its disk.
    Started {
        /// The node id in its data directory; a new directory gets a new one.
        identity: u64,
        /// The persisted vote.
        vote: Option<Vote>,
        /// The last entry in its newest snapshot.
        snapshot: Option<u64>,
        /// The last purged entry.
        purged: Option<u64>,
        /// The log after the purged entries, contiguous.
        entries: Vec<EntryDigest>,
    },
    /// The process ended by a kill or a power loss.
    Stopped,
    /// The disk was lost with its content. Reported while the node is stopped.
    DiskLost,
    /// A bit was flipped on the disk. In the last batch or in the vote, this is indistinguishable
    /// from an incomplete write, so data that the node reported as persisted may be lost.
    BitFlipped,
    /// Files were damaged that the node must repair. It may lose entries that are not committed, and
    /// get an older snapshot.
    Damaged,
    /// A configuration that is about to be appended to the log.
    Configured {
        /// The log index of the entry.
        index: u64,
        /// Its term.
        term: u64,
        /// The configuration.
        configuration: MembershipConfig,
    },
    /// Consecutive entries were appended to the log. The first node that appends an entry has
    /// proposed it.
    Appended(Vec<EntryDigest>),
    /// Entries from this index on were removed from the log, because they conflicted with the
    /// leader's.
    Truncated {
        /// The first removed index.
        from: u64,
    },
    /// The storage reported to consensus that all entries up to this index are persisted.
    Flushed {
        /// The last index.
        through: u64,
    },
    /// The simulated disk reports that all entries up to this index would survive a power loss. See
    /// [`DurabilityEvidence`].
    Durable {
        /// The last index.
        through: u64,
    },
    /// The storage reported to consensus that this vote is persisted.
    VoteSaved(Vote),
    /// Entries up to this index were purged because a snapshot covers them.
    Purged {
        /// The last removed index.
        through: u64,
    },
    /// A snapshot is persisted: the node's own, or one from the leader.
    SnapshotSaved {
        /// The last entry in it.
        index: u64,
    },
    /// The store was replaced by a snapshot from the leader.
    SnapshotInstalled {
        /// The last entry in it.
        index: u64,
        /// The store's sequence.
        sequence: u64,
        /// The hash of the store's state.
        state_hash: u128,
    },
    /// An injected fault has made the store's hash wrong, until the store is loaded again.
    WentWrong {
        /// The first entry that is affected; 0 if the fault is not in an entry.
        from: u64,
    },
    /// The store applied an entry.
    Applied {
        /// The entry.
        entry: EntryDigest,
        /// The store's sequence afterwards. Blank and membership entries do not change it.
        sequence: u64,
        /// The store's revision afterwards.
        revision: u64,
        /// The hash of the store's state afterwards; `None` if it was not computed.
        state_hash: Option<u128>,
    },
}

/// The source of information about persisted data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DurabilityEvidence {
    /// The simulated disks: [`RaftNodeEvent::Durable`] counts.
    Disks,
    /// The nodes: [`RaftNodeEvent::Flushed`] counts. A wrong report is detected only if a power loss
    /// reveals it.
    NodeReports,
}
