//! Converts between openraft's types and the messages of the peer protocol.
//!
//! The conversions name every field and variant, so one that openraft adds fails to compile until
//! it is decided how peers of an older version get it.

use std::collections::BTreeMap;

use mainstay_peer::{entry::Payload, membership, message};
use openraft::{entry::RaftEntry as _, raft};

use crate::raft::type_config::{
    AppendOutcome, EncodedCommand, Entry, EntryPayload, LogId, Membership, StoredMembership,
    TypeConfig, Vote, log_id, position, stored_vote, vote,
};

/// A type of openraft that has a form in the peer protocol. Neither is defined in this crate, so
/// `From` cannot be used.
pub(crate) trait Convert {
    type Message;

    fn into_message(self) -> Self::Message;

    fn from_message(message: Self::Message) -> Self;
}

impl<T: Convert> Convert for Option<T> {
    type Message = Option<T::Message>;

    fn into_message(self) -> Self::Message {
        self.map(T::into_message)
    }

    fn from_message(message: Self::Message) -> Self {
        message.map(T::from_message)
    }
}

impl Convert for Vote {
    type Message = message::Vote;

    fn into_message(self) -> Self::Message {
        stored_vote(&self).into()
    }

    fn from_message(message::Vote { term, node_id, committed }: Self::Message) -> Self {
        vote(mainstay_storage::Vote { term, node_id, committed })
    }
}

impl Convert for LogId {
    type Message = mainstay_peer::log_id::LogId;

    fn into_message(self) -> Self::Message {
        position(&self).into()
    }

    fn from_message(id: Self::Message) -> Self {
        log_id(id.into())
    }
}

impl Convert for Membership {
    type Message = membership::Membership;

    fn into_message(self) -> Self::Message {
        let records = self.nodes().map(|(id, record)| (*id, record.clone())).collect();
        membership::Membership::new(self.get_joint_config().clone(), records)
            .expect("openraft keeps a voter in each set, and a record for each voter")
    }

    fn from_message(membership: Self::Message) -> Self {
        let records = membership.records().map(|(id, record)| (*id, record.clone()));
        Self::new(membership.voter_sets().to_vec(), records.collect::<BTreeMap<_, _>>())
            .expect("a membership has the invariant that openraft checks")
    }
}

impl Convert for StoredMembership {
    type Message = membership::StoredMembership;

    fn into_message(self) -> Self::Message {
        let membership = self.membership().clone().into_message();
        membership::StoredMembership { entry: self.log_id().into_message(), membership }
    }

    fn from_message(stored: Self::Message) -> Self {
        Self::new(Convert::from_message(stored.entry), Convert::from_message(stored.membership))
    }
}

impl Convert for EntryPayload {
    type Message = Payload;

    fn into_message(self) -> Payload {
        match self {
            Self::Blank => Payload::Blank,
            Self::Normal(envelope) => Payload::Envelope(envelope.0),
            Self::Membership(membership) => Payload::Membership(membership.into_message()),
        }
    }

    fn from_message(payload: Payload) -> Self {
        match payload {
            Payload::Blank => Self::Blank,
            Payload::Envelope(bytes) => Self::Normal(EncodedCommand(bytes)),
            Payload::Membership(membership) => Self::Membership(Convert::from_message(membership)),
        }
    }
}

impl Convert for raft::AppendEntriesRequest<TypeConfig> {
    type Message = message::AppendRequest;

    fn into_message(self) -> Self::Message {
        let Self { vote, prev_log_id, entries, leader_commit } = self;
        let entry = |Entry { log_id, payload }| (log_id.into_message(), payload.into_message());
        message::AppendRequest {
            vote: vote.into_message(),
            prev_log_id: prev_log_id.into_message(),
            entries: entries.into_iter().map(entry).collect(),
            leader_commit: leader_commit.into_message(),
        }
    }

    fn from_message(request: Self::Message) -> Self {
        let entry =
            |(id, payload)| Entry::new(LogId::from_message(id), Convert::from_message(payload));
        Self {
            vote: Convert::from_message(request.vote),
            prev_log_id: Convert::from_message(request.prev_log_id),
            entries: request.entries.into_iter().map(entry).collect(),
            leader_commit: Convert::from_message(request.leader_commit),
        }
    }
}

/// Converts openraft's outcome of an append to the response that a follower sends on a control
/// connection. That response carries no log id and no conflict hint.
pub(crate) fn append_response(outcome: AppendOutcome) -> message::AppendResponse {
    match outcome {
        // openraft takes all entries of a request, or none.
        Ok(_last) => message::AppendResponse::Success,
        Err(raft::AppendError::Conflict { log_id: _, hint: _ }) => {
            message::AppendResponse::Conflict
        }
        Err(raft::AppendError::HigherVote(vote)) => {
            message::AppendResponse::HigherVote(vote.into_message())
        }
    }
}

/// Converts a follower's `response` to openraft's outcome, for a request with the entries after
/// `previous` up to `last`. `None` if the response does not fit that request.
pub(crate) fn append_outcome(
    response: message::AppendResponse,
    previous: Option<LogId>,
    last: Option<LogId>,
) -> Option<AppendOutcome> {
    Some(match response {
        message::AppendResponse::Success => Ok(last),
        message::AppendResponse::PartialSuccess(upto) => {
            let upto = Convert::from_message(upto);
            if !(previous..=last).contains(&upto) {
                return None;
            }
            Ok(upto)
        }
        message::AppendResponse::Conflict => {
            Err(raft::AppendError::Conflict { log_id: previous?, hint: None })
        }
        message::AppendResponse::HigherVote(vote) => {
            Err(raft::AppendError::HigherVote(Vote::from_message(vote)))
        }
    })
}

/// Converts openraft's vote request to the message that a candidate sends.
pub(crate) fn vote_request(request: raft::VoteRequest<TypeConfig>) -> message::VoteRequest {
    let raft::VoteRequest { vote, last_log_id, leadership_transfer_from } = request;
    message::VoteRequest {
        vote: vote.into_message(),
        last_log_id: last_log_id.into_message(),
        is_transfer: leadership_transfer_from.is_some(),
    }
}

/// Converts a candidate's `request` to openraft's form, on a voter whose vote is `own_vote`.
///
/// A request that results from a leadership transfer overrides the leader lease, but only if this
/// voter follows the leader of the term before the candidate's. Otherwise it counts as an ordinary
/// request.
pub(crate) fn for_voter(
    request: &message::VoteRequest,
    own_vote: Vote,
) -> raft::VoteRequest<TypeConfig> {
    let follows_previous_leader =
        own_vote.committed && request.vote.term.checked_sub(1) == Some(own_vote.leader_id.term);
    let overrides_lease = request.is_transfer && follows_previous_leader;
    raft::VoteRequest {
        vote: Convert::from_message(request.vote),
        last_log_id: Convert::from_message(request.last_log_id),
        leadership_transfer_from: overrides_lease.then_some(own_vote),
    }
}

impl Convert for raft::VoteResponse<TypeConfig> {
    type Message = message::VoteResponse;

    fn into_message(self) -> Self::Message {
        let Self { vote, vote_granted, last_log_id } = self;
        message::VoteResponse {
            vote: vote.into_message(),
            is_granted: vote_granted,
            last_log_id: last_log_id.into_message(),
        }
    }

    fn from_message(response: Self::Message) -> Self {
        Self {
            vote: Convert::from_message(response.vote),
            vote_granted: response.is_granted,
            last_log_id: Convert::from_message(response.last_log_id),
        }
    }
}

impl Convert for raft::TransferLeaderRequest<TypeConfig> {
    type Message = message::TransferRequest;

    fn into_message(self) -> Self::Message {
        message::TransferRequest {
            from: self.from_leader().into_message(),
            to: *self.to_node_id(),
            last_log_id: self.last_log_id().copied().into_message(),
        }
    }

    fn from_message(message::TransferRequest { from, to, last_log_id }: Self::Message) -> Self {
        Self::new(Convert::from_message(from), to, Convert::from_message(last_log_id))
    }
}

impl Convert for raft::TransferLeaderError<TypeConfig> {
    type Message = message::TransferError;

    fn into_message(self) -> Self::Message {
        match self {
            Self::VoteChanged { expected, actual } => message::TransferError::VoteChanged {
                expected: expected.into_message(),
                actual: actual.into_message(),
            },
            Self::LogNotFlushed { expected, actual } => message::TransferError::LogNotFlushed {
                expected: expected.into_message(),
                actual: actual.into_message(),
            },
        }
    }

    fn from_message(error: Self::Message) -> Self {
        match error {
            message::TransferError::VoteChanged { expected, actual } => Self::VoteChanged {
                expected: Convert::from_message(expected),
                actual: Convert::from_message(actual),
            },
            message::TransferError::LogNotFlushed { expected, actual } => Self::LogNotFlushed {
                expected: Convert::from_message(expected),
                actual: Convert::from_message(actual),
            },
        }
    }
}

#[cfg(test)]
mod tests;
