//! The types with which openraft is used.
//!
//! Node ids are random u64s, each of which identifies one data directory for ever. A term has at
//! most one leader (`leader_id_std`), so a log id is (term, index), and a term serves as a fencing
//! token. The data of an entry is an encoded envelope that openraft never decodes, and the response
//! is the store's outcome.

use std::fmt;

use bytes::Bytes;
use mainstay_kv::outcome::Applied;
use mainstay_peer::member_record::MemberRecord;
use openraft::{RaftTypeConfig, impls::leader_id_std};

use crate::raft::runtime::RaftAsyncRuntime;

/// openraft's types for Mainstay.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TypeConfig;

impl RaftTypeConfig for TypeConfig {
    type D = EncodedCommand;
    type R = Applied;
    type NodeId = u64;
    type Node = MemberRecord;
    type Term = u64;
    type LeaderId = leader_id_std::LeaderId<u64, u64>;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = openraft::impls::ChangeMembers<u64, MemberRecord>;
    type Payload = EntryPayload;
    type Entry = Entry;
    type AsyncRuntime = RaftAsyncRuntime;
    type Responder<T>
        = openraft::impls::ProgressResponder<Self, T>
    where
        T: Send + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: Send + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

pub(crate) type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = openraft::alias::VoteOf<TypeConfig>;
pub(crate) type EntryPayload = openraft::impls::EntryPayload<EncodedCommand, Membership>;
pub(crate) type Entry =
    openraft::impls::Entry<openraft::alias::CommittedLeaderIdOf<TypeConfig>, EntryPayload>;
pub(crate) type Membership = openraft::Membership<u64, MemberRecord>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type RpcError = openraft::errors::RPCError<TypeConfig>;

/// The outcome of one append: the follower's last matching entry, or its rejection.
pub(crate) type AppendOutcome = Result<Option<LogId>, openraft::raft::AppendError<TypeConfig>>;

/// The encoded envelope, as it is stored in the log.
#[derive(Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize, derive_more::Display)]
#[display("{self:?}")]
pub(crate) struct EncodedCommand(pub(crate) Bytes);

impl fmt::Debug for EncodedCommand {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "envelope of {} bytes", self.0.len())
    }
}

/// Converts a position of the storage.
pub(crate) fn log_id(position: mainstay_storage::LogPosition) -> LogId {
    LogId { leader_id: leader_id_of(position.term), index: position.index }
}

/// Converts a log id to a position of the storage.
pub(crate) fn position(log_id: &LogId) -> mainstay_storage::LogPosition {
    mainstay_storage::LogPosition { index: log_id.index, term: *log_id.leader_id }
}

fn leader_id_of(term: u64) -> openraft::alias::CommittedLeaderIdOf<TypeConfig> {
    use openraft::vote::RaftLeaderId;
    leader_id_std::LeaderId::new(term, 0).to_committed()
}

/// Converts a stored vote.
pub(crate) fn vote(stored: mainstay_storage::Vote) -> Vote {
    if stored.committed {
        Vote::new_committed(stored.term, stored.node_id)
    } else {
        Vote::new(stored.term, stored.node_id)
    }
}

/// Converts openraft's vote for the storage.
pub(crate) fn stored_vote(vote: &Vote) -> mainstay_storage::Vote {
    mainstay_storage::Vote {
        term: vote.leader_id.term,
        node_id: vote.leader_id.voted_for,
        committed: vote.committed,
    }
}
