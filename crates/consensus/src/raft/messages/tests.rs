//! The golden bytes of Raft's messages, from openraft's types to the wire and back.

use std::{collections::BTreeSet, fmt::Debug};

use bytes::Bytes;
use mainstay_peer::{
    member_record::MemberRecord,
    message::{AppendResponse, ElectionCause, PeerRequest, PeerResponse},
};
use mainstay_storage::LogPosition;
use serde::{Serialize, de::DeserializeOwned};

use super::*;
use crate::raft::append_encoding::{
    put_append, put_append_outcome, take_append, take_append_outcome,
};

/// The bytes of [`record`]: name, id, peer address, and four empty fields.
const RECORD: &[u8] = &[1, b'a', 7, 3, b'h', b':', b'1', 0, 0, 0, 0];

fn record() -> MemberRecord {
    let (name, peer_address) = ("a".to_owned(), "h:1".to_owned());
    MemberRecord { name, directory_id: 7, peer_address, ..MemberRecord::default() }
}

fn id(term: u64, index: u64) -> LogId {
    log_id(LogPosition { term, index })
}

/// An append with an entry of each kind.
fn append() -> raft::AppendEntriesRequest<TypeConfig> {
    let members = Membership::new(vec![BTreeSet::from([7])], BTreeMap::from([(7, record())]));
    let envelope = EncodedCommand(Bytes::from_static(b"ab"));
    raft::AppendEntriesRequest {
        vote: Vote::new_committed(3, 7),
        prev_log_id: Some(id(2, 8)),
        entries: vec![
            Entry::new(id(3, 9), EntryPayload::Blank),
            Entry::new(id(3, 10), EntryPayload::Normal(envelope)),
            Entry::new(id(3, 11), EntryPayload::Membership(members.expect("is valid"))),
        ],
        leader_commit: Some(id(2, 6)),
    }
}

/// Asserts that `message` is encoded as `golden`, and decoded from it.
#[track_caller]
fn assert_golden<T: Serialize + DeserializeOwned + Debug>(message: &T, golden: &[u8]) {
    assert_eq!(mainstay_codec::encode(message).expect("encodes"), golden, "{message:?}");
    let decoded: T = mainstay_codec::decode(golden, 64 * 1024).expect("decodes");
    assert_eq!(format!("{decoded:?}"), format!("{message:?}"));
}

/// Converts openraft's `message` to ours, and asserts that the way back loses nothing.
#[track_caller]
fn ours<Theirs: Clone + Debug + Convert>(message: Theirs) -> Theirs::Message {
    let back = Theirs::from_message(message.clone().into_message());
    assert_eq!(format!("{back:?}"), format!("{message:?}"));
    message.into_message()
}

#[test]
fn the_requests_of_raft_have_golden_bytes() {
    let heartbeat = raft::AppendEntriesRequest { entries: vec![], prev_log_id: None, ..append() };
    assert_golden(&PeerRequest::Append(ours(heartbeat)), &[0, 3, 1, 7, 1, 0, 0, 1, 2, 6]);
    let entries =
        [&[3, 3, 9, 0, 3, 10, 1, 2, b'a', b'b', 3, 11, 2, 1, 1, 7, 1, 7], RECORD].concat();
    let golden = [&[0, 3, 1, 7, 1, 1, 2, 8], &entries[..], &[1, 2, 6]].concat();
    assert_golden(&PeerRequest::Append(ours(append())), &golden);

    let vote = raft::VoteRequest::new(Vote::new(4, 5), Some(id(3, 9)));
    assert_golden(&PeerRequest::Vote(vote_request(vote.clone())), &[1, 4, 1, 5, 0, 1, 3, 9, 0]);
    assert_golden(&PeerRequest::PreVote(vote_request(vote.clone())), &[2, 4, 1, 5, 0, 1, 3, 9, 0]);
    let after_transfer =
        raft::VoteRequest { leadership_transfer_from: Some(Vote::new_committed(3, 7)), ..vote };
    assert_golden(&PeerRequest::Vote(vote_request(after_transfer)), &[1, 4, 1, 5, 0, 1, 3, 9, 1]);

    let transfer = raft::TransferLeaderRequest::new(Vote::new_committed(3, 7), 5, Some(id(3, 9)));
    let transfer = PeerRequest::TransferLeader(ours(transfer), ElectionCause::Shutdown);
    assert_golden(&transfer, &[3, 3, 1, 7, 1, 5, 1, 3, 9, 8]);
}

#[test]
fn the_responses_of_raft_have_golden_bytes() {
    use raft::{
        AppendError::{Conflict, HigherVote},
        TransferLeaderError as Transfer,
    };
    let (leader, candidate) = (Vote::new_committed(3, 7), Vote::new(4, 5));
    let granted = raft::VoteResponse::new(candidate, Some(id(3, 9)), true);
    let refused = raft::VoteResponse::new(leader, None, false);
    let changed = Transfer::VoteChanged { expected: leader, actual: candidate };
    let behind = Transfer::LogNotFlushed { expected: Some(id(3, 9)), actual: None };
    for (response, golden) in [
        (PeerResponse::Append(append_response(Ok(Some(id(3, 9))))), &[0, 0][..]),
        (
            PeerResponse::Append(AppendResponse::PartialSuccess(Some(id(3, 9).into_message()))),
            &[0, 1, 1, 3, 9],
        ),
        (
            PeerResponse::Append(append_response(Err(Conflict { log_id: id(2, 8), hint: None }))),
            &[0, 2],
        ),
        (PeerResponse::Append(append_response(Err(HigherVote(candidate)))), &[0, 3, 4, 1, 5, 0]),
        (PeerResponse::Vote(ours(granted)), &[1, 4, 1, 5, 0, 1, 1, 3, 9]),
        (PeerResponse::Vote(ours(refused)), &[1, 3, 1, 7, 1, 0, 0]),
        (PeerResponse::TransferLeader(Ok(())), &[2, 0]),
        (PeerResponse::TransferLeader(Err(ours(changed))), &[2, 1, 0, 3, 1, 7, 1, 4, 1, 5, 0]),
        (PeerResponse::TransferLeader(Err(ours(behind))), &[2, 1, 1, 1, 3, 9, 0]),
    ] {
        assert_golden(&response, golden);
    }
}

#[test]
fn a_transfer_ends_only_the_lease_of_the_leader_that_handed_over() {
    let leader = Vote::new_committed(3, 7);
    let ordinary = raft::VoteRequest::new(Vote::new(4, 5), Some(id(3, 9)));
    let transfer = raft::VoteRequest { leadership_transfer_from: Some(leader), ..ordinary };
    assert_eq!(for_voter(&vote_request(transfer.clone()), leader), transfer);
    assert_eq!(for_voter(&vote_request(ordinary.clone()), leader), ordinary);
    for other in [Vote::new(3, 6), Vote::new_committed(2, 7), Vote::new_committed(4, 6)] {
        assert_eq!(for_voter(&vote_request(transfer.clone()), other), ordinary);
    }
}

#[test]
fn the_response_to_an_append_is_completed_from_its_request_and_must_fit_it() {
    let (previous, last) = (Some(id(2, 8)), Some(id(3, 11)));
    let conflict = raft::AppendError::Conflict { log_id: id(2, 8), hint: None };
    for outcome in [Ok(last), Err(conflict), Err(raft::AppendError::HigherVote(Vote::new(4, 5)))] {
        assert_eq!(append_outcome(append_response(outcome.clone()), previous, last), Some(outcome));
    }
    let upto = |index| AppendResponse::PartialSuccess(Some(id(3, index).into_message()));
    assert_eq!(append_outcome(upto(9), previous, last), Some(Ok(Some(id(3, 9)))));
    assert_eq!(append_outcome(upto(12), previous, last), None);
    assert_eq!(append_outcome(AppendResponse::Conflict, None, last), None);
}

/// Little-endian numbers of eight bytes each.
fn words(numbers: &[u64]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_le_bytes()).collect()
}

#[test]
fn an_append_of_a_log_stream_has_golden_bytes() {
    let golden = [
        [&words(&[3, 7])[..], &[1]].concat(),
        [&[1], &words(&[2, 8])[..], &[1], &words(&[2, 6])].concat(),
        [&[3, 0, 0, 0], &words(&[9])[..]].concat(),
        [&words(&[3])[..], &[0, 0, 0, 0]].concat(),
        [&words(&[3])[..], &[2, 0, 0, 0], b"ab"].concat(),
        [&words(&[3])[..], &[18, 0, 0, 0, 0xff, 0xff, 1, 1, 7, 1, 7], RECORD].concat(),
    ]
    .concat();
    let mut bytes = Vec::new();
    put_append(append(), &mut bytes).expect("encodes");
    assert_eq!(bytes, golden);
    let decoded = take_append(golden.into()).expect("decodes");
    assert_eq!(format!("{decoded:?}"), format!("{:?}", append()));
}

#[test]
fn the_responses_of_a_log_stream_have_golden_bytes() {
    use raft::AppendError::{Conflict, HigherVote};
    let hinted = |ids| Err(Conflict { log_id: id(2, 8), hint: Some(raft::ConflictHint::new(ids)) });
    for (outcome, golden) in [
        (Ok(None), [&[0, 0], &words(&[0, 0])[..]].concat()),
        (Ok(Some(id(3, 9))), [&[0, 1], &words(&[3, 9])[..]].concat()),
        (Err(Conflict { log_id: id(2, 8), hint: None }), [&[1, 1], &words(&[2, 8])[..]].concat()),
        (hinted(Vec::new()), [&[1, 1], &words(&[2, 8])[..], &[0]].concat()),
        (hinted(vec![id(1, 5)]), [&[1, 1], &words(&[2, 8])[..], &[1, 1], &words(&[1, 5])].concat()),
        (Err(HigherVote(Vote::new(4, 5))), [&[2], &words(&[4, 5])[..], &[0]].concat()),
    ] {
        let mut bytes = Vec::new();
        put_append_outcome(&outcome, &mut bytes);
        assert_eq!(bytes, golden, "{outcome:?}");
        assert_eq!(take_append_outcome(golden.into()).expect("decodes"), outcome);
    }
}
