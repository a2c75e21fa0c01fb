//! The members of a cluster, as they are sent and stored.
//!
//! No type of the Raft library is serialised, so an update of it cannot change these bytes. The
//! order of the fields never changes.

pub mod quorum;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{log_id::LogId, member_record::MemberRecord};

/// Voters and learners. Invariant: no set of voters is empty, and every voter has a record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "UncheckedMembership")]
pub struct Membership {
    voters: Vec<BTreeSet<u64>>,
    records: BTreeMap<u64, MemberRecord>,
}

#[derive(Deserialize)]
struct UncheckedMembership {
    voters: Vec<BTreeSet<u64>>,
    records: BTreeMap<u64, MemberRecord>,
}

/// Why voters and records are no membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMembership {
    /// It could never form a quorum.
    #[error("a set of voters is empty")]
    NoVoters,
    /// This voter could not be reached.
    #[error("the voter {0} has no record")]
    NoRecord(u64),
}

impl Membership {
    /// `voters` has one set, or two in a joint configuration; `records` has the learners, too.
    ///
    /// # Errors
    /// [`InvalidMembership`].
    pub fn new(
        voters: Vec<BTreeSet<u64>>,
        records: BTreeMap<u64, MemberRecord>,
    ) -> Result<Self, InvalidMembership> {
        if voters.iter().any(BTreeSet::is_empty) {
            return Err(InvalidMembership::NoVoters);
        }
        if let Some(id) = voters.iter().flatten().find(|id| !records.contains_key(id)) {
            return Err(InvalidMembership::NoRecord(*id));
        }
        Ok(Self { voters, records })
    }

    /// One set, or two in a joint configuration.
    pub fn voter_sets(&self) -> &[BTreeSet<u64>] {
        &self.voters
    }

    /// The voters of all sets, in ascending order.
    pub fn voter_ids(&self) -> impl Iterator<Item = u64> {
        self.records.keys().copied().filter(|id| self.is_voter(*id))
    }

    /// Whether `id` is in any set of voters.
    pub fn is_voter(&self, id: u64) -> bool {
        self.voters.iter().any(|set| set.contains(&id))
    }

    /// Voters and learners, by ascending id.
    pub fn records(&self) -> impl Iterator<Item = (&u64, &MemberRecord)> {
        self.records.iter()
    }

    /// The record of a member.
    pub fn record(&self, id: u64) -> Option<&MemberRecord> {
        self.records.get(&id)
    }

    /// The peer addresses of all members but `own`.
    pub fn other_addresses(&self, own: u64) -> impl Iterator<Item = &String> {
        let others = self.records.iter().filter(move |(id, _record)| **id != own);
        others.map(|(_id, record)| &record.peer_address)
    }
}

impl TryFrom<UncheckedMembership> for Membership {
    type Error = InvalidMembership;

    fn try_from(unchecked: UncheckedMembership) -> Result<Self, InvalidMembership> {
        Self::new(unchecked.voters, unchecked.records)
    }
}

/// A membership, with the log entry that began it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredMembership {
    /// `None` on a node without a log.
    pub entry: Option<LogId>,
    /// The members since that entry.
    pub membership: Membership,
}

impl std::ops::Deref for StoredMembership {
    type Target = Membership;

    fn deref(&self) -> &Membership {
        &self.membership
    }
}

#[cfg(test)]
mod tests {
    use mainstay_codec::{decode, encode};

    use super::*;

    #[test]
    fn the_membership_of_a_node_without_a_log_round_trips() {
        let empty = Membership::default();
        assert_eq!(encode(&empty).expect("encodes"), [0, 0]);
        assert_eq!(decode::<Membership>(&[0, 0], 99).expect("a membership"), empty);
    }

    #[test]
    fn a_membership_with_an_empty_set_of_voters_or_an_unknown_voter_is_refused() {
        assert!(decode::<Membership>(&[1, 0, 0], 999).is_err());
        assert!(decode::<Membership>(&[1, 1, 7, 0], 999).is_err());
    }
}
