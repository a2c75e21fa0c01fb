//! Raft's own requests and responses. Appends on a log connection have a layout of their own, in
//! `mainstay_consensus`.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use crate::{entry::Payload, log_id::LogId};

/// A vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    /// The term.
    pub term: u64,
    /// The candidate. It is encoded as an option that is never empty.
    #[serde(serialize_with = "serialize_some", deserialize_with = "deserialize_some")]
    pub node_id: u64,
    /// Whether a quorum is known to have voted so.
    pub committed: bool,
}

impl From<mainstay_storage::Vote> for Vote {
    fn from(mainstay_storage::Vote { term, node_id, committed }: mainstay_storage::Vote) -> Self {
        Self { term, node_id, committed }
    }
}

fn serialize_some<S: Serializer>(node_id: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_some(node_id)
}

fn deserialize_some<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    Option::deserialize(deserializer)?.ok_or_else(|| D::Error::custom("a vote has no candidate"))
}

/// An append on a control connection.
#[derive(Debug, Serialize, Deserialize)]
pub struct AppendRequest {
    /// The leader's vote.
    pub vote: Vote,
    /// The entry before `entries`.
    pub prev_log_id: Option<LogId>,
    /// None in a heartbeat.
    pub entries: Vec<(LogId, Payload)>,
    /// The last entry that the leader knows to be committed.
    pub leader_commit: Option<LogId>,
}

/// The response to an [`AppendRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub enum AppendResponse {
    /// The follower has all entries.
    Success,
    /// It has those up to this one.
    PartialSuccess(Option<LogId>),
    /// It does not have the entry before them.
    Conflict,
    /// It has this vote, which is later than the sender's.
    HigherVote(Vote),
}

/// A request for a vote or a pre-vote.
#[derive(Debug, Serialize, Deserialize)]
pub struct VoteRequest {
    /// The candidate's vote.
    pub vote: Vote,
    /// The end of its log.
    pub last_log_id: Option<LogId>,
    /// Whether a leader handed over to the candidate, so that its lease does not count. That is
    /// always the leader of the term before `vote`, and a term has only one.
    pub is_transfer: bool,
}

/// The response to a [`VoteRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub struct VoteResponse {
    /// The voter's vote.
    pub vote: Vote,
    /// Whether the candidate gets it.
    pub is_granted: bool,
    /// The end of the voter's log.
    pub last_log_id: Option<LogId>,
}

/// A leader's notice to every voter that it hands over.
#[derive(Debug, Serialize, Deserialize)]
pub struct TransferRequest {
    /// The leader's vote.
    pub from: Vote,
    /// The node that is to campaign.
    pub to: u64,
    /// The last entry that this node needs for that.
    pub last_log_id: Option<LogId>,
}

/// Why the target of a [`TransferRequest`] does not campaign.
#[derive(Debug, Serialize, Deserialize)]
pub enum TransferError {
    /// It no longer follows that leader.
    VoteChanged {
        /// The leader's vote.
        expected: Vote,
        /// The target's.
        actual: Vote,
    },
    /// It did not sync the leader's last entry in time.
    LogNotFlushed {
        /// That entry.
        expected: Option<LogId>,
        /// The last one that it has synced.
        actual: Option<LogId>,
    },
}

#[cfg(test)]
mod tests {
    use mainstay_codec::decode;

    use super::*;

    #[test]
    fn a_vote_without_a_candidate_is_refused() {
        let vote = Vote { term: 3, node_id: 7, committed: true };
        assert_eq!(decode::<Vote>(&[3, 1, 7, 1], 99).expect("a vote"), vote);
        assert!(decode::<Vote>(&[3, 0, 1], 99).is_err());
    }
}
