//! The serialised forms of votes, log ids and memberships, as they are sent and stored.
//!
//! No type of openraft is serialised, so an update of it cannot change these bytes. The order of
//! the fields never changes.

use std::collections::{BTreeMap, BTreeSet};

use mainstay_storage::LogPosition;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use crate::{
    raft::type_config::{self, log_id, position, stored_vote, vote},
    status::MemberRecord,
};

/// A vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Vote {
    pub(crate) term: u64,
    /// The candidate. It is encoded as an option that is never empty.
    #[serde(serialize_with = "serialize_some", deserialize_with = "deserialize_some")]
    pub(crate) node_id: u64,
    /// Whether a quorum is known to have voted so.
    pub(crate) committed: bool,
}

impl From<type_config::Vote> for Vote {
    fn from(vote: type_config::Vote) -> Self {
        let mainstay_storage::Vote { term, node_id, committed } = stored_vote(&vote);
        Self { term, node_id, committed }
    }
}

impl From<Vote> for type_config::Vote {
    fn from(Vote { term, node_id, committed }: Vote) -> Self {
        vote(mainstay_storage::Vote { term, node_id, committed })
    }
}

fn serialize_some<S: Serializer>(node_id: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_some(node_id)
}

fn deserialize_some<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    Option::deserialize(deserializer)?.ok_or_else(|| D::Error::custom("a vote has no candidate"))
}

/// The id of a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogId {
    pub(crate) term: u64,
    pub(crate) index: u64,
}

impl From<type_config::LogId> for LogId {
    fn from(id: type_config::LogId) -> Self {
        let LogPosition { term, index } = position(&id);
        Self { term, index }
    }
}

impl From<LogId> for type_config::LogId {
    fn from(LogId { term, index }: LogId) -> Self {
        log_id(LogPosition { term, index })
    }
}

/// A membership. Decoding refuses an empty set of voters, and a voter without a record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "MembershipFields", try_from = "MembershipFields")]
pub(crate) struct Membership(pub(crate) type_config::Membership);

#[derive(Serialize, Deserialize)]
struct MembershipFields {
    /// One set, or two during a joint change.
    voters: Vec<BTreeSet<u64>>,
    /// Voters and learners.
    records: BTreeMap<u64, MemberRecord>,
}

impl From<Membership> for MembershipFields {
    fn from(Membership(membership): Membership) -> Self {
        let records = membership.nodes().map(|(id, record)| (*id, record.clone())).collect();
        Self { voters: membership.get_joint_config().clone(), records }
    }
}

impl TryFrom<MembershipFields> for Membership {
    type Error = String;

    fn try_from(MembershipFields { voters, records }: MembershipFields) -> Result<Self, String> {
        if voters.iter().any(BTreeSet::is_empty) {
            return Err("a set of voters is empty".to_owned());
        }
        type_config::Membership::new(voters, records).map(Self).map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use mainstay_codec::{decode, encode};

    use super::*;

    #[test]
    fn a_vote_without_a_candidate_is_refused() {
        let vote = Vote { term: 3, node_id: 7, committed: true };
        assert_eq!(decode::<Vote>(&[3, 1, 7, 1], 99).expect("a vote"), vote);
        assert!(decode::<Vote>(&[3, 0, 1], 99).is_err());
    }

    #[test]
    fn the_membership_of_a_node_without_a_log_round_trips() {
        let empty = Membership(type_config::Membership::default());
        assert_eq!(encode(&empty).expect("encodes"), [0, 0]);
        assert_eq!(decode::<Membership>(&[0, 0], 99).expect("a membership"), empty);
    }

    #[test]
    fn a_membership_with_an_empty_set_of_voters_or_an_unknown_voter_is_refused() {
        assert!(decode::<Membership>(&[1, 0, 0], 999).is_err());
        assert!(decode::<Membership>(&[1, 1, 7, 0], 999).is_err());
    }
}
