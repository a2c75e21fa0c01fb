//! The messages by which members compare their state hashes, and take turns with repairs.

use mainstay_replica::agreement::MemberIntegrity;
use serde::{Deserialize, Serialize};

/// A request about the repair of a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the comment of a variant explains its fields")]
pub enum RepairRequest {
    /// To the leader: may the caller, which has this name, leave the cluster for a while?
    Grant { kind: RepairGrantKind, name: String },
    /// To a voter: a member wants a grant.
    Poll(Application),
    /// To a voter: it has not got one.
    Withdraw(Application),
}

/// One request of a member for a grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Application {
    /// The member that wants the grant.
    pub member: u64,
    /// Random.
    pub number: u64,
}

/// What a grant allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RepairGrantKind {
    /// To start again from the own disk.
    Restart,
    /// To start again without the own snapshot.
    ReplaceState,
    /// To give up the data directory, and with it the node id.
    Rebuild,
}

/// The response to a [`RepairRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RepairResponse {
    /// The grant, with the peer addresses of the other members.
    Granted(Vec<String>),
    /// No grant now, for this reason.
    Denied(String),
    /// To [`RepairRequest::Poll`] and [`RepairRequest::Withdraw`].
    Polled(VoterReport),
}

/// What a voter knows about repairs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoterReport {
    /// Whether it asks for a grant or has one.
    pub is_repairing: bool,
    /// Whether its store is neither damaged nor disputed.
    pub is_sound: bool,
    /// The members that have wanted a grant so recently that it could still be valid; `None` if
    /// this voter has not run for that long.
    pub applicants: Option<Vec<u64>>,
}

/// Asks for the hashes of a member's store after some entries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HashRequest {
    /// The log indexes of the entries; none if the sender only reports its own state.
    pub indexes: Vec<u64>,
    /// The state of the sender.
    pub integrity: MemberIntegrity,
}

/// The response to a [`HashRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HashResponse {
    /// The hash after each entry, if the member has applied it and still knows.
    pub hashes: Vec<Option<u128>>,
    /// The last entry that it has applied.
    pub applied_index: u64,
    /// Its state.
    pub integrity: MemberIntegrity,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{PeerRequest, PeerResponse, tests::assert_golden};

    #[test]
    fn the_messages_have_golden_bytes() {
        let kinds =
            [RepairGrantKind::Restart, RepairGrantKind::ReplaceState, RepairGrantKind::Rebuild];
        for (number, kind) in (0..).zip(kinds) {
            let request = RepairRequest::Grant { kind, name: "a".to_owned() };
            assert_golden(&request, &[0, number, 1, b'a']);
        }
        let application = Application { member: 7, number: 9 };
        assert_golden(&RepairRequest::Poll(application), &[1, 7, 9]);
        assert_golden(&RepairRequest::Withdraw(application), &[2, 7, 9]);
        assert_golden(&RepairResponse::Granted(vec!["a".to_owned()]), &[0, 1, 1, b'a']);
        assert_golden(&RepairResponse::Denied("a".to_owned()), &[1, 1, b'a']);
        let report = VoterReport { is_repairing: false, is_sound: true, applicants: Some(vec![7]) };
        assert_golden(&RepairResponse::Polled(report), &[2, 0, 1, 1, 1, 7]);
    }

    #[test]
    fn the_messages_of_a_comparison_have_golden_bytes() {
        let damage = Some("a".to_owned());
        let integrity = MemberIntegrity { damage, is_store_damaged: true, is_disputed: false };
        let request = HashRequest { indexes: vec![7, 0], integrity };
        assert_golden(&PeerRequest::Hashes(request), &[21, 2, 7, 0, 1, 1, b'a', 1, 0]);
        let integrity = MemberIntegrity { is_disputed: true, ..MemberIntegrity::default() };
        let response = HashResponse { hashes: vec![None, Some(9)], applied_index: 6, integrity };
        assert_golden(&PeerResponse::Hashes(response.clone()), &[14, 2, 0, 1, 9, 6, 0, 0, 1]);
        assert_golden(&PeerResponse::HashesOfCopy(response), &[20, 2, 0, 1, 9, 6, 0, 0, 1]);
    }
}
