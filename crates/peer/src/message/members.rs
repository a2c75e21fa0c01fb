//! Requests to the leader for membership changes, and their responses.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::member_record::MemberRecord;

/// A requested membership change, with its options.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRequest {
    /// The requested change.
    pub operation: MemberOperation,
    /// Whether fewer failures may be tolerated afterwards.
    pub force: bool,
    /// Whether to return the plan without executing it.
    pub dry_run: bool,
}

/// The membership changes that can be requested.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberOperation {
    /// The node at a peer address is to become a learner; it replaces the member of its name that
    /// does not respond.
    Add {
        /// Where it is dialled, `host:port`.
        peer_address: String,
        /// The node that must respond there, if it is known.
        id: Option<u64>,
    },
    /// Promotes a learner to a voter.
    Promote {
        /// The learner.
        id: u64,
    },
    /// Removes a member; its id is never admitted again.
    Remove {
        /// The member.
        id: u64,
    },
    /// Updates a member's record: its address and other attributes.
    Describe(MemberRecord),
    /// Reserves a member id for the node that will run at a peer address. A node that waits there
    /// with a new data directory is added at once, with its own id.
    Reserve {
        /// Where it is dialled, `host:port`.
        peer_address: String,
        /// Its peer URLs, as they were given.
        peer_urls: Vec<String>,
        /// Whether it stays a learner until it is promoted on request.
        is_learner: bool,
    },
    /// Gives a reserved id to the node that responds at the reserved address.
    Claim {
        /// The address.
        peer_address: String,
        /// The random id of the new data directory that must respond there.
        directory: u64,
    },
    /// As [`Self::Promote`], as soon as the learner has caught up.
    PromoteCaughtUp {
        /// The learner.
        id: u64,
    },
    /// Records other peer URLs for a member.
    SetPeerUrls {
        /// The member.
        id: u64,
        /// Where it is dialled from now on, `host:port`.
        peer_address: String,
        /// Its peer URLs, as they were given.
        peer_urls: Vec<String>,
    },
    /// As [`Self::Add`], for a node that has proved its name with a peer certificate. Since protocol 8.
    Join {
        /// Where it is dialled, `host:port`.
        peer_address: String,
        /// The id of the data directory that must respond there.
        directory: u64,
        /// The name that it must have.
        name: String,
    },
}

/// What a change of members did, or would do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberChange {
    /// What was done.
    pub kind: MemberChangeKind,
    /// The member.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// The member of the same name that it replaces, or will when it is promoted.
    pub replaces: Option<u64>,
    /// Whether nothing was done, because only the plan was asked for.
    pub dry_run: bool,
    /// Failures tolerated before.
    pub failures_tolerated_before: i64,
    /// Failures tolerated after.
    pub failures_tolerated_after: i64,
    /// The cluster.
    pub cluster_id: u64,
    /// Its epoch.
    pub epoch: u64,
    /// From the request to the outcome.
    pub took: Duration,
}

/// What a change of members did.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChangeKind {
    /// Nothing: the request was already fulfilled.
    Unchanged,
    /// A learner was added.
    Added,
    /// A learner got a vote.
    Promoted,
    /// A learner got the vote of the member that it replaces.
    Replaced,
    /// A member was removed.
    Removed,
    /// A member is recorded with another address, or another attribute.
    Described,
}

impl MemberChangeKind {
    /// The kind in one word, as the API shows it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unchanged => "unchanged",
            Self::Added => "added",
            Self::Promoted => "promoted",
            Self::Replaced => "replaced",
            Self::Removed => "removed",
            Self::Described => "described",
        }
    }
}
