//! The messages of the peer protocol, as data.
//!
//! Calls on control and forward connections are answered one to one, identified by the caller's
//! number. The types that they carry are defined here too, so that features import the messages and
//! not the other way round. Other versions read and send the same bytes: the order of variants and
//! fields never changes.

mod append;
mod autopilot;
mod bootstrap;
mod election;
mod heartbeat;
mod leader_transfer;
mod members;
mod membership_error;
mod raft;
mod secret;

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use mainstay_kv::outcome::Applied;
use mainstay_storage::Storage;
use serde::{Deserialize, Serialize};

pub(crate) use self::{
    append::{AppendOutcome, put_append, put_append_outcome, take_append, take_append_outcome},
    autopilot::SilenceReport,
    bootstrap::{BirthNotice, BirthState},
    heartbeat::{Beat, Shortage, Troubles},
    raft::{
        AppendRequest, AppendResponse, TransferError, TransferRequest, VoteRequest, VoteResponse,
    },
    secret::{SecretAnswer, SecretCall},
};
pub use self::{
    autopilot::{Advice, AutopilotAction, AutopilotDecision, AutopilotState},
    bootstrap::BootstrapPeer,
    election::{Election, ElectionCause, ElectionPhases},
    leader_transfer::{HandOver, HandOverError},
    members::{MemberChange, MemberChangeKind, MemberRequest, MemberWish},
    membership_error::MembershipError,
};
use crate::{
    error::{NotTaken, ProposeError},
    quorum::has_quorum,
    status::ReadOnlyReason,
    versions::{MARKS_SINCE, PROOFS_SINCE, TROUBLES_SINCE},
    write_trace::SpanContext,
};

/// Frame kind of a call on a control or forward connection.
pub(crate) const CALL: u8 = 3;
/// Frame kind of the answer to a call.
pub(crate) const ANSWER: u8 = 4;
/// Frame kind of an append on a log connection.
pub(crate) const APPEND: u8 = 5;
/// Frame kind of the answer to an append.
pub(crate) const APPEND_ANSWER: u8 = 6;
/// Frame kind that opens a snapshot.
pub(crate) const SNAPSHOT_BEGIN: u8 = 7;
/// Frame kind of one chunk of a snapshot.
pub(crate) const SNAPSHOT_CHUNK: u8 = 8;
/// Frame kind that ends a snapshot.
pub(crate) const SNAPSHOT_END: u8 = 9;
/// Frame kind of every answer on a snapshot connection.
pub(crate) const SNAPSHOT_ANSWER: u8 = 10;

/// A call.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Call {
    /// A heartbeat, or any append that is not worth a stream.
    Append(AppendRequest),
    /// A candidate asks for a vote.
    Vote(VoteRequest),
    /// A node asks whether it would get a vote.
    PreVote(VoteRequest),
    /// The leader hands over, and says why.
    TransferLeader(TransferRequest, ElectionCause),
    /// A heartbeat, with the state of the sender.
    Heartbeat(Beat),
    /// Does the node answer right now?
    Ping,
    /// An operator wants another leader: this member, or whichever is fittest.
    HandOver(Option<u64>),
    /// Is the node in a cluster, and in which?
    BirthQuery,
    /// The node is a founding member of this cluster, or was added to it.
    BirthNotice(BirthNotice),
    /// Encoded proposals for the leader's log.
    Forward(Vec<Bytes>),
    /// Up to which index must a linearizable read see the log?
    ReadIndex,
    /// A membership change; only the leader executes it.
    ChangeMembers(MemberRequest),
    /// Autopilot's advice and decisions on the leader, with at most this many decisions.
    Autopilot(u64),
    /// The members that do not answer: from the leader to the others, or back to a new leader as a
    /// reminder.
    Silences(SilenceReport),
    /// As [`Self::ReadIndex`], with the leader that the caller follows.
    ReadIndexFor(Following),
    /// Does the node still follow this leader?
    Confirm(Following),
    /// As [`Self::Heartbeat`], from a node that is short of disk space or does not hear every
    /// voter.
    TroubledHeartbeat(Beat, Troubles),
    /// A step of the agreement on the secret of the cluster.
    Secret(SecretCall),
    /// As [`Self::Forward`], for proposals that are urgent or traced.
    ForwardMarked(Vec<Bytes>, Marks),
}

/// What the leader is told about a batch of forwarded proposals.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Marks {
    /// Whether all of them take the urgent lane.
    pub(crate) is_urgent: bool,
    /// The request spans of the traced proposals, by ascending position in the batch.
    pub(crate) traced: Vec<(u32, SpanContext)>,
}

impl Call {
    /// The first protocol that has this call, 0 if all supported ones do. Peers with an older one
    /// are not sent it.
    pub(crate) const fn first_protocol(&self) -> u16 {
        match self {
            Self::TroubledHeartbeat(..) => TROUBLES_SINCE,
            Self::Secret(_) => PROOFS_SINCE,
            Self::ForwardMarked(..) => MARKS_SINCE,
            _ => 0,
        }
    }
}

/// An answer.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Answer {
    /// To [`Call::Append`].
    Append(AppendResponse),
    /// To [`Call::Vote`] and [`Call::PreVote`].
    Vote(VoteResponse),
    /// To [`Call::TransferLeader`].
    TransferLeader(Result<(), TransferError>),
    /// To [`Call::Heartbeat`], [`Call::TroubledHeartbeat`], [`Call::Ping`] and [`Call::Silences`].
    Pong(Pong),
    /// To [`Call::HandOver`].
    HandedOver(Result<HandOver, HandOverError>),
    /// To [`Call::BirthQuery`] and [`Call::BirthNotice`].
    Birth(BirthState),
    /// To [`Call::Forward`] and [`Call::ForwardMarked`], one for each proposal, in order.
    Forwarded(Vec<Result<Applied, Unapplied>>),
    /// To [`Call::ReadIndex`] and [`Call::ReadIndexFor`].
    ReadIndex(Option<u64>),
    /// The call cannot be served now, for the reason given.
    Refused(String),
    /// To [`Call::ChangeMembers`].
    MembersChanged(Box<Result<MemberChange, MembershipError>>),
    /// To [`Call::Autopilot`].
    Autopilot(Box<Result<AutopilotState, MembershipError>>),
    /// To anything: the caller was removed from the cluster.
    Removed,
    /// To [`Call::Confirm`].
    Confirmed(bool),
    /// To [`Call::Secret`].
    Secret(SecretAnswer),
}

/// A node's state, as the answer to a ping or a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pong {
    /// The node's term.
    pub(crate) term: u64,
    /// Whether it leads.
    pub(crate) leads: bool,
    /// Its commit index; for a leader, an upper bound of the commit index.
    pub(crate) committed_index: u64,
    /// Milliseconds since a quorum last acknowledged it as leader.
    pub(crate) quorum_age_ms: Option<u64>,
    /// Age in milliseconds of its oldest unfinished sync.
    pub(crate) oldest_sync_ms: Option<u64>,
}

/// The wire form of [`ProposeError`], in which a leader reports a failed proposal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Unapplied {
    /// It was certainly not appended: the node does not lead, or has no quorum.
    NotLeader,
    /// It was certainly not appended: too many proposals wait.
    Overloaded {
        /// When to try again, in milliseconds.
        retry_after_ms: u64,
    },
    /// It was certainly not appended: the disk is nearly full.
    DiskReserve,
    /// It may have been appended.
    Unknown,
    /// It was certainly not appended: the write gate is closed.
    SiteClosed,
    /// It was applied, but the gate did not allow the acknowledgement: a failover may lose it.
    Unarchived,
}

impl Unapplied {
    /// A queue is full.
    pub(crate) const OVERLOADED: Self = Self::Overloaded { retry_after_ms: 100 };
}

impl From<Unapplied> for ProposeError {
    fn from(failure: Unapplied) -> Self {
        match failure {
            Unapplied::NotLeader => NotTaken::NoLeader.into(),
            Unapplied::Overloaded { retry_after_ms } => {
                NotTaken::Overloaded { retry_after: Duration::from_millis(retry_after_ms) }.into()
            }
            Unapplied::DiskReserve => {
                NotTaken::ReadOnly { reason: ReadOnlyReason::DiskReserve }.into()
            }
            Unapplied::Unknown => Self::OutcomeUnknown {
                why: "the leader changed or was lost while the write was on its way",
            },
            Unapplied::SiteClosed => NotTaken::SITE_CLOSED.into(),
            Unapplied::Unarchived => Self::UNARCHIVED,
        }
    }
}

/// The leader that a node follows, by its durable vote: the node has answered no vote and no append
/// of a later one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Following {
    pub(crate) term: u64,
    pub(crate) leader: u64,
}

impl Following {
    /// The leader that the node of `storage` follows; `None` before its first vote.
    pub(crate) fn of(storage: &Storage) -> Option<Self> {
        storage.vote().map(|vote| Self { term: vote.term, leader: vote.node_id })
    }

    /// Whether the leader and `follower` form a quorum.
    pub(crate) fn is_quorum_with(self, follower: u64, voters: &[BTreeSet<u64>]) -> bool {
        has_quorum(voters, |member| member == self.leader || member == follower)
    }
}

#[cfg(test)]
pub(super) mod tests;
