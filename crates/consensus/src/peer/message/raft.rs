//! Raft's own requests and responses, and their conversion from and to openraft's.
//!
//! The conversions name every field and variant, so one that openraft adds fails to compile until
//! it is decided how peers of an older version get it.

use bytes::Bytes;
use openraft::{entry::RaftEntry as _, raft};
use serde::{Deserialize, Serialize};

use super::append::AppendOutcome;
use crate::raft::{
    encoding::{LogId, Membership, Vote},
    type_config::{self, EncodedCommand, EntryPayload, TypeConfig},
};

/// An append on a control connection; those of a log stream are in [`append`](super::append).
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AppendRequest {
    /// The leader's vote.
    pub(crate) vote: Vote,
    prev_log_id: Option<LogId>,
    entries: Vec<(LogId, EntryPayloadMessage)>,
    leader_commit: Option<LogId>,
}

#[derive(Debug, Serialize, Deserialize)]
enum EntryPayloadMessage {
    Blank,
    Envelope(Bytes),
    Membership(Membership),
}

impl From<raft::AppendEntriesRequest<TypeConfig>> for AppendRequest {
    fn from(request: raft::AppendEntriesRequest<TypeConfig>) -> Self {
        let raft::AppendEntriesRequest { vote, prev_log_id, entries, leader_commit } = request;
        let entry = |type_config::Entry { log_id, payload }| {
            let payload = match payload {
                EntryPayload::Blank => EntryPayloadMessage::Blank,
                EntryPayload::Normal(envelope) => EntryPayloadMessage::Envelope(envelope.0),
                EntryPayload::Membership(members) => {
                    EntryPayloadMessage::Membership(Membership(members))
                }
            };
            (log_id.into(), payload)
        };
        Self {
            vote: vote.into(),
            prev_log_id: prev_log_id.map(Into::into),
            entries: entries.into_iter().map(entry).collect(),
            leader_commit: leader_commit.map(Into::into),
        }
    }
}

impl From<AppendRequest> for raft::AppendEntriesRequest<TypeConfig> {
    fn from(request: AppendRequest) -> Self {
        let entry = |(log_id, payload): (LogId, EntryPayloadMessage)| {
            let payload = match payload {
                EntryPayloadMessage::Blank => EntryPayload::Blank,
                EntryPayloadMessage::Envelope(bytes) => EntryPayload::Normal(EncodedCommand(bytes)),
                EntryPayloadMessage::Membership(members) => EntryPayload::Membership(members.0),
            };
            type_config::Entry::new(log_id.into(), payload)
        };
        Self {
            vote: request.vote.into(),
            prev_log_id: request.prev_log_id.map(Into::into),
            entries: request.entries.into_iter().map(entry).collect(),
            leader_commit: request.leader_commit.map(Into::into),
        }
    }
}

/// The response to an [`AppendRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum AppendResponse {
    /// The follower has all entries.
    Success,
    /// It has those up to this one.
    PartialSuccess(Option<LogId>),
    /// It does not have the entry before them.
    Conflict,
    /// It has this vote, which is later than the sender's.
    HigherVote(Vote),
}

impl From<AppendOutcome> for AppendResponse {
    fn from(outcome: AppendOutcome) -> Self {
        match outcome {
            // openraft takes all entries of a request, or none.
            Ok(_last) => Self::Success,
            Err(raft::AppendError::Conflict { log_id: _, hint: _ }) => Self::Conflict,
            Err(raft::AppendError::HigherVote(vote)) => Self::HigherVote(vote.into()),
        }
    }
}

impl AppendResponse {
    /// The outcome of a request with the entries after `previous` up to `last`; `None` if this
    /// cannot be the response to it.
    pub(crate) fn into_outcome(
        self,
        previous: Option<type_config::LogId>,
        last: Option<type_config::LogId>,
    ) -> Option<AppendOutcome> {
        Some(match self {
            Self::Success => Ok(last),
            Self::PartialSuccess(upto) => {
                let upto = upto.map(Into::into);
                Ok((previous..=last).contains(&upto).then_some(upto)?)
            }
            Self::Conflict => Err(raft::AppendError::Conflict { log_id: previous?, hint: None }),
            Self::HigherVote(vote) => Err(raft::AppendError::HigherVote(vote.into())),
        })
    }
}

/// A request for a vote or a pre-vote.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VoteRequest {
    vote: Vote,
    last_log_id: Option<LogId>,
    /// Whether a leader handed over to the candidate, so that its lease does not count. That is
    /// always the leader of the term before `vote`, and a term has only one.
    is_transfer: bool,
}

impl From<raft::VoteRequest<TypeConfig>> for VoteRequest {
    fn from(request: raft::VoteRequest<TypeConfig>) -> Self {
        let raft::VoteRequest { vote, last_log_id, leadership_transfer_from } = request;
        Self {
            vote: vote.into(),
            last_log_id: last_log_id.map(Into::into),
            is_transfer: leadership_transfer_from.is_some(),
        }
    }
}

impl VoteRequest {
    /// The request for a voter whose vote is `own`. A transfer ends the lease only of the leader
    /// that handed over; for the followers of any other, this is an ordinary request.
    pub(crate) fn for_voter(self, own: type_config::Vote) -> raft::VoteRequest<TypeConfig> {
        let follows_that_leader =
            own.committed && self.vote.term.checked_sub(1) == Some(own.leader_id.term);
        raft::VoteRequest {
            vote: self.vote.into(),
            last_log_id: self.last_log_id.map(Into::into),
            leadership_transfer_from: (self.is_transfer && follows_that_leader).then_some(own),
        }
    }
}

/// The response to a [`VoteRequest`], with the voter's vote and last entry.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VoteResponse {
    vote: Vote,
    is_granted: bool,
    last_log_id: Option<LogId>,
}

impl From<raft::VoteResponse<TypeConfig>> for VoteResponse {
    fn from(response: raft::VoteResponse<TypeConfig>) -> Self {
        let raft::VoteResponse { vote, vote_granted, last_log_id } = response;
        Self {
            vote: vote.into(),
            is_granted: vote_granted,
            last_log_id: last_log_id.map(Into::into),
        }
    }
}

impl From<VoteResponse> for raft::VoteResponse<TypeConfig> {
    fn from(response: VoteResponse) -> Self {
        Self {
            vote: response.vote.into(),
            vote_granted: response.is_granted,
            last_log_id: response.last_log_id.map(Into::into),
        }
    }
}

/// A leader's notice to every voter that it hands over.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TransferRequest {
    /// The leader's vote.
    pub(crate) from: Vote,
    /// The node that is to campaign.
    to: u64,
    /// The last entry that this node needs for that.
    last_log_id: Option<LogId>,
}

impl From<raft::TransferLeaderRequest<TypeConfig>> for TransferRequest {
    fn from(request: raft::TransferLeaderRequest<TypeConfig>) -> Self {
        Self {
            from: (*request.from_leader()).into(),
            to: *request.to_node_id(),
            last_log_id: request.last_log_id().copied().map(Into::into),
        }
    }
}

impl From<TransferRequest> for raft::TransferLeaderRequest<TypeConfig> {
    fn from(request: TransferRequest) -> Self {
        Self::new(request.from.into(), request.to, request.last_log_id.map(Into::into))
    }
}

/// Why the target of a [`TransferRequest`] does not campaign.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum TransferError {
    /// It no longer follows that leader.
    VoteChanged { expected: Vote, actual: Vote },
    /// It did not sync the leader's last entry in time.
    LogNotFlushed { expected: Option<LogId>, actual: Option<LogId> },
}

impl From<raft::TransferLeaderError<TypeConfig>> for TransferError {
    fn from(error: raft::TransferLeaderError<TypeConfig>) -> Self {
        match error {
            raft::TransferLeaderError::VoteChanged { expected, actual } => {
                Self::VoteChanged { expected: expected.into(), actual: actual.into() }
            }
            raft::TransferLeaderError::LogNotFlushed { expected, actual } => Self::LogNotFlushed {
                expected: expected.map(Into::into),
                actual: actual.map(Into::into),
            },
        }
    }
}

impl From<TransferError> for raft::TransferLeaderError<TypeConfig> {
    fn from(error: TransferError) -> Self {
        match error {
            TransferError::VoteChanged { expected, actual } => {
                Self::VoteChanged { expected: expected.into(), actual: actual.into() }
            }
            TransferError::LogNotFlushed { expected, actual } => Self::LogNotFlushed {
                expected: expected.map(Into::into),
                actual: actual.map(Into::into),
            },
        }
    }
}
