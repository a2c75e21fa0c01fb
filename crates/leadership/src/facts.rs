//! What a node knows of itself and of the other voters.

use std::{collections::BTreeSet, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{Defect, Defects, ElectionCause};

/// Everything that a decision depends on.
#[derive(Debug, Clone, PartialEq)]
pub struct Facts {
    /// The newest term that this node knows.
    pub term: u64,
    /// The leader of that term, if one is known.
    pub leader: Option<u64>,
    /// Whether the leader is in this node's preferred zone; `None` if that is not known.
    pub is_leader_in_zone: Option<bool>,
    /// The role of this node.
    pub role: Role,
    /// This node.
    pub own: Voter,
    /// The other voters.
    pub others: Vec<Voter>,
    /// The times in force.
    pub times: Times,
}

impl Facts {
    /// One of the other voters.
    #[must_use]
    pub fn voter(&self, id: u64) -> Option<&Voter> {
        self.others.iter().find(|voter| voter.id == id)
    }
}

/// The role of a node, with the facts that only this role has.
#[derive(Debug, Clone, PartialEq)]
pub enum Role {
    /// It leads.
    Leader(Leading),
    /// It is a follower or a candidate.
    Follower(Following),
    /// It must not campaign: it has no vote, is stopping, or cannot use its log.
    Observer,
}

/// What a leader knows.
#[derive(Debug, Clone, PartialEq)]
pub struct Leading {
    /// Why it was elected.
    pub elected_for: ElectionCause,
    /// The faults that it has measured in itself, apart from those that its defects state.
    pub faults: Vec<ElectionCause>,
    /// The voters. A joint configuration has two sets, and a quorum needs a majority of each.
    pub voter_sets: Vec<BTreeSet<u64>>,
    /// How many of the voters that it does not hear had a lossy link before they fell silent.
    pub silent_lossy_links: u64,
    /// Whether the transfer of an earlier step has not ended yet.
    pub is_transferring: bool,
}

/// What a follower or a candidate knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Following {
    /// Whether it is a candidate.
    pub is_candidate: bool,
    /// The state of the leader; [`Liveness::Suspected`] if there is none.
    pub leader: Liveness,
    /// When the last append arrived.
    pub last_append: Option<Duration>,
    /// When the leader's last heartbeat arrived, if it said that it does not lead.
    pub denied_at: Option<Duration>,
    /// The candidate that has its vote in this term, while the term has no leader.
    pub voted_for: Option<u64>,
}

/// Whether a node is alive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Liveness {
    /// Its heartbeats arrive.
    Alive,
    /// Its first heartbeat is not overdue yet.
    Expected,
    /// The failure detector finds its silence too long.
    Suspected,
    /// Its connections have closed, and its port refuses new ones.
    Crashed,
}

/// The state of the link between a leader and a voter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkState {
    /// The link carries the log and the calls.
    Works,
    /// The voter does not respond to heartbeats. In all other states it does.
    Silent,
    /// Nothing of the log has reached the voter for this long.
    Stalled(Duration),
    /// The link seems stalled or one-way, but the voter's disk may be the reason: it is stalled or
    /// nearly full, or was until recently.
    BlockedByDisk,
    /// The link loses large messages.
    LosesLarge {
        /// For how long.
        time: Duration,
        /// How many of the leader's links do that.
        links_of_leader: u64,
        /// How many of the voter's links do that.
        links_of_voter: u64,
    },
    /// The voter cannot dial the leader, and so cannot forward its clients' requests.
    OneWay,
}

/// The last entry of a log; zeros for an empty log. The order is Raft's: a log that ends with a
/// greater entry is more up to date. Heartbeats carry it, so the order of the fields is fixed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LastEntry {
    /// The term of the leader that wrote the entry.
    pub term: u64,
    /// The index of the entry.
    pub index: u64,
}

/// A voter, as far as this node knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Voter {
    /// Its id.
    pub id: u64,
    /// Changes when its process restarts.
    pub incarnation: u64,
    /// Whether it is alive.
    pub liveness: Liveness,
    /// What speaks against it as a leader.
    pub defects: Defects,
    /// The last entry in its log.
    pub last_entry: LastEntry,
    /// Its link to this node as its leader.
    pub link: LinkState,
    /// The number of entries that it has not acknowledged to this node as its leader.
    pub behind: u64,
    /// The usual time of its syncs.
    pub usual_sync: Duration,
    /// Whether it has told its options since it started.
    pub has_known_options: bool,
    /// Whether it has reported that the leader of this term has crashed.
    pub has_seen_crash: bool,
}

impl Voter {
    /// A living voter with an empty log, of which only these defects are known.
    #[must_use]
    pub const fn new(id: u64, defects: Defects) -> Self {
        Self {
            id,
            incarnation: 0,
            liveness: Liveness::Alive,
            defects,
            last_entry: LastEntry { term: 0, index: 0 },
            link: LinkState::Works,
            behind: 0,
            usual_sync: Duration::ZERO,
            has_known_options: false,
            has_seen_crash: false,
        }
    }

    /// Whether it is alive, and has reported its state recently.
    pub(crate) fn is_heard(&self) -> bool {
        self.liveness == Liveness::Alive && self.defects[Defect::NoReport] == 0
    }
}

/// The times that follow from the measured round trips and syncs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Times {
    /// For how long voters refuse to replace a leader that they have heard.
    pub lease: Duration,
    /// The time that a candidate gets at its first attempt.
    pub candidacy: Duration,
    /// How much later each voter campaigns than the one before it in rank.
    pub rank_delay: Duration,
    /// A leader from which no append has come for this long counts as unable to lead.
    pub leader_progress: Duration,
    /// How much later than others a node may notice that a voter has come or gone.
    pub noticing: Duration,
}
