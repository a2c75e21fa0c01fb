//! The messages of the peer protocol, as data.
//!
//! Calls on control and forward connections are served one to one, identified by the caller's
//! number. The types that they carry are defined here too, so that features import the messages and
//! not the other way round. Other versions read and send the same bytes: the order of variants and
//! fields never changes.

mod autopilot;
mod bootstrap;
mod copies;
mod heartbeat;
mod leader_change;
mod members;
mod membership_error;
mod placement;
mod raft;
mod repair;
mod secret;

use std::collections::BTreeSet;

use bytes::Bytes;
use mainstay_kv::{RecordedLoss, outcome::Applied};
use mainstay_storage::Storage;
use mainstay_world::random_u64;
use serde::{Deserialize, Serialize};

pub use self::{
    autopilot::{
        AutopilotAction, AutopilotDecision, AutopilotState, DowntimeReport, Recommendation,
    },
    bootstrap::{
        BootstrapPeer, BootstrapState, ClusterActivity, ClusterAssignment, ClusterStanding,
        LoneCluster,
    },
    copies::{CopyRequest, CopyResponse, KnownMembers, LogOutline, NodePhase},
    heartbeat::{DiskPressure, FaultReport, HeartbeatRequest, LinkReport},
    leader_change::{CompletedLeaderTransfer, Election, ElectionPhases, HandOverError},
    members::{MemberChange, MemberChangeKind, MemberOperation, MemberRequest},
    membership_error::MembershipError,
    placement::{PlacementReport, SlowPart, Slowness},
    raft::{
        AppendRequest, AppendResponse, TransferError, TransferRequest, Vote, VoteRequest,
        VoteResponse,
    },
    repair::{
        Application, HashRequest, HashResponse, RepairGrantKind, RepairRequest, RepairResponse,
        VoterReport,
    },
    secret::{ClusterSecretRequest, ClusterSecretResponse, SecretBytes},
};
pub use mainstay_leadership::ElectionCause;
use mainstay_replica::proposed_options::ProposedOptions;

use crate::membership::quorum::has_quorum;

/// Frame kind of a call on a control or forward connection.
pub const REQUEST: u8 = 3;
/// Frame kind of the response to a call.
pub const RESPONSE: u8 = 4;
/// Frame kind of an append on a log connection.
pub const APPEND: u8 = 5;
/// Frame kind of the response to an append.
pub const APPEND_RESPONSE: u8 = 6;
/// Frame kind that opens a snapshot.
pub const SNAPSHOT_BEGIN: u8 = 7;
/// Frame kind of one chunk of a snapshot.
pub(crate) const SNAPSHOT_CHUNK: u8 = 8;
/// Frame kind that ends a snapshot.
pub(crate) const SNAPSHOT_END: u8 = 9;
/// Frame kind of every response on a snapshot connection.
pub const SNAPSHOT_RESPONSE: u8 = 10;
/// Frame kind of a compressed chunk of a snapshot.
pub(crate) const SNAPSHOT_COMPRESSED_CHUNK: u8 = 13;
/// Frame kind of an append without entries that gets no response.
pub const COMMIT_NOTICE: u8 = 14;
/// Frame kind without a body by which a receiver reports that a large frame is still arriving, and
/// responds to a [`LOG_PING`].
pub const PROGRESS: u8 = 15;
/// Frame kind without a body that tests an idle log connection.
pub const LOG_PING: u8 = 16;

/// A request to a peer.
#[derive(Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the comment of a variant explains its fields")]
pub enum PeerRequest {
    /// A heartbeat, or any append that is not worth a stream.
    Append(AppendRequest),
    /// A candidate asks for a vote.
    Vote(VoteRequest),
    /// A node asks whether it would get a vote.
    PreVote(VoteRequest),
    /// The leader hands over, and says why.
    TransferLeader(TransferRequest, ElectionCause),
    /// A heartbeat, with the state of the sender.
    Heartbeat(HeartbeatRequest),
    /// Checks that the node responds.
    Ping,
    /// An operator wants another leader: this member, or whichever is fittest.
    HandOver(Option<u64>),
    /// Requests the node's identity and cluster.
    BootstrapQuery,
    /// The node is a founding member of this cluster, or was added to it.
    ClusterAssignment(ClusterAssignment),
    /// Encoded proposals for the leader's log.
    Forward(Vec<Bytes>),
    /// Requests the read index from the leader.
    ReadIndex,
    /// A membership change; only the leader executes it.
    ChangeMembers(MemberRequest),
    /// Autopilot's advice and decisions on the leader, with at most this many decisions.
    Autopilot(u64),
    /// The members that do not respond: from the leader to the others, or back to a new leader as a
    /// reminder.
    Downtimes(DowntimeReport),
    /// As [`Self::ReadIndex`], with the leader that the caller follows.
    ReadIndexFor(FollowedLeader),
    /// Checks that the node still follows this leader.
    Confirm(FollowedLeader),
    /// As [`Self::Heartbeat`], from a node that is short of disk space or does not hear every
    /// voter.
    HeartbeatWithFaults(HeartbeatRequest, FaultReport),
    /// A step of the agreement on the secret of the cluster.
    Secret(ClusterSecretRequest),
    /// As [`Self::Forward`], for proposals that are urgent or traced.
    ForwardWithOptions(Vec<Bytes>, ForwardOptions),
    /// A node without a cluster asks for the member id that is reserved for its peer address.
    /// `directory` is the random id of its new data directory.
    Claim { peer_address: String, directory: u64 },
    /// The latencies of the sender and its preferred zone; the response is that to a ping.
    Placement(PlacementReport),
    /// Asks for state hashes, and reports damage.
    Hashes(HashRequest),
    /// A step towards the grant for a repair.
    Repair(RepairRequest),
    /// A node that starts with a damaged log or snapshot asks for what it has lost.
    Copies(CopyRequest),
    /// Asks for the options that propose replicated rules.
    Options,
    /// A member has acknowledged writes that the leader lacks. The response is that to
    /// [`Self::Forward`].
    RecordLoss(RecordedLoss),
    /// Asks for these bytes to be sent back, to test the link with a message of their size.
    Echo(Bytes),
    /// A connection of the sender has fallen silent, so the receiver should test its links, too. The
    /// response is that to a ping.
    TestLinks,
    /// As [`Self::HeartbeatWithFaults`], from a node that has anything to say in a [`LinkReport`].
    HeartbeatWithLinks(HeartbeatRequest, FaultReport, LinkReport),
    /// Asks a node of another cluster whether that cluster takes writes. Since protocol 8.
    Standing,
    /// A node without a cluster asks to be added under the name in its peer certificate. `directory` is
    /// the random id of its data directory. Since protocol 8.
    Join { peer_address: String, directory: u64, name: String },
}

/// What the leader is told about a batch of forwarded proposals.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardOptions {
    /// Whether all of them take the urgent lane.
    pub is_urgent: bool,
    /// The request spans of the traced proposals, by ascending position in the batch.
    pub traced: Vec<(u32, SpanContext)>,
}

/// The response to a [`PeerRequest`].
#[derive(Debug, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "responses are not kept in large numbers")]
#[expect(missing_docs, reason = "the comment of a variant explains its fields")]
pub enum PeerResponse {
    /// To [`PeerRequest::Append`].
    Append(AppendResponse),
    /// To [`PeerRequest::Vote`] and [`PeerRequest::PreVote`].
    Vote(VoteResponse),
    /// To [`PeerRequest::TransferLeader`].
    TransferLeader(Result<(), TransferError>),
    /// To every kind of heartbeat, to [`PeerRequest::Ping`] and to [`PeerRequest::Downtimes`].
    Heartbeat(HeartbeatResponse),
    /// To [`PeerRequest::HandOver`].
    HandedOver(Result<CompletedLeaderTransfer, HandOverError>),
    /// To [`PeerRequest::BootstrapQuery`] and [`PeerRequest::ClusterAssignment`].
    Bootstrap(BootstrapState),
    /// To [`PeerRequest::Forward`] and [`PeerRequest::ForwardWithOptions`], one for each proposal,
    /// in order.
    Forwarded(Vec<Result<Applied, ProposalFailure>>),
    /// To [`PeerRequest::ReadIndex`] and [`PeerRequest::ReadIndexFor`].
    ReadIndex(Option<u64>),
    /// The call cannot be served now, for the reason given.
    Refused(String),
    /// To [`PeerRequest::ChangeMembers`] and [`PeerRequest::Claim`].
    MembersChanged(Box<Result<MemberChange, MembershipError>>),
    /// To [`PeerRequest::Autopilot`].
    Autopilot(Box<Result<AutopilotState, MembershipError>>),
    /// To anything: the caller was removed from the cluster.
    Removed,
    /// To [`PeerRequest::Confirm`].
    Confirmed(bool),
    /// To [`PeerRequest::Secret`].
    Secret(ClusterSecretResponse),
    /// To [`PeerRequest::Hashes`].
    Hashes(HashResponse),
    /// To [`PeerRequest::Repair`].
    Repair(RepairResponse),
    /// To [`PeerRequest::Copies`].
    Copies(CopyResponse),
    /// To [`PeerRequest::Options`], with the incarnation of the node's heartbeats.
    Options { incarnation: u64, options: Box<ProposedOptions> },
    /// To [`PeerRequest::Echo`], with the number of the node's links that may lose large messages.
    Echo { bytes: Bytes, failing_links: u64 },
    /// To [`PeerRequest::Standing`].
    Standing(ClusterStanding),
    /// As [`Self::Hashes`], from a member whose state is an unconfirmed copy of another one's. Since
    /// protocol 8.
    HashesOfCopy(HashResponse),
}

/// A node's state, as the response to a ping or a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeartbeatResponse {
    /// The node's term.
    pub term: u64,
    /// Whether it leads.
    pub leads: bool,
    /// Its commit index; for a leader, an upper bound of the commit index.
    pub committed_index: u64,
    /// Milliseconds since a quorum last acknowledged it as leader.
    pub quorum_age_ms: Option<u64>,
    /// Age in milliseconds of its oldest unfinished sync.
    pub oldest_sync_ms: Option<u64>,
}

/// How a leader reports a failed proposal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProposalFailure {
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

impl ProposalFailure {
    /// A queue is full.
    pub const OVERLOADED: Self = Self::Overloaded { retry_after_ms: 100 };
}

/// The leader that a node follows, by its durable vote: the node has responded to no vote and no
/// append of a later one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowedLeader {
    /// The term of the vote.
    pub term: u64,
    /// The node that got it.
    pub leader: u64,
}

impl FollowedLeader {
    /// The leader that the node of `storage` follows; `None` before its first vote.
    pub fn of(storage: &Storage) -> Option<Self> {
        storage.vote().map(|vote| Self { term: vote.term, leader: vote.node_id })
    }

    /// Whether the leader and `follower` form a quorum.
    pub fn is_quorum_with(self, follower: u64, voters: &[BTreeSet<u64>]) -> bool {
        has_quorum(voters, |member| member == self.leader || member == follower)
    }
}

/// Names the span of a forwarded write in its trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpanContext {
    /// The trace.
    pub trace_id: [u8; 16],
    /// The span; zero for the parent of a span that has none.
    pub span_id: [u8; 8],
}

impl SpanContext {
    /// A new span in the same trace.
    #[must_use]
    pub fn child(self) -> Self {
        Self { span_id: random_u64().max(1).to_be_bytes(), ..self }
    }
}

#[cfg(test)]
pub(crate) mod tests;
