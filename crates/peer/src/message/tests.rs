//! The golden bytes of the calls and responses, as the supported protocols have them.

use std::{collections::BTreeMap, fmt::Debug, time::Duration};

use mainstay_kv::RecordedLoss;
use mainstay_replica::versions::{ActiveFormatVersion, Versions};
use serde::de::DeserializeOwned;

use super::*;
use crate::{
    connection::handshake::LocalIdentity, member_record::MemberRecord, secret::ClusterSecret,
};

/// The bytes of [`record`]: name, id, peer address, and four empty fields.
const RECORD: &[u8] = &[1, b'a', 7, 3, b'h', b':', b'1', 0, 0, 0, 0];

fn record() -> MemberRecord {
    let (name, peer_address) = ("a".to_owned(), "h:1".to_owned());
    MemberRecord { name, directory_id: 7, peer_address, ..MemberRecord::default() }
}

pub(crate) fn local_identity(cluster_id: u64, node_id: u64) -> LocalIdentity {
    LocalIdentity {
        cluster_id,
        epoch: u64::from(cluster_id != 0),
        node_id,
        versions: Versions::default(),
        format: ActiveFormatVersion::default(),
        name: "n".to_owned(),
        heartbeat_ms: 50,
        election_timeout_ms_min: 150,
        election_timeout_ms_max: 300,
        secret: ClusterSecret::default(),
        moved: Default::default(),
    }
}

/// Asserts that `message` is encoded as `golden`, and decoded from it.
#[track_caller]
pub(crate) fn assert_golden<T: Serialize + DeserializeOwned + Debug>(message: &T, golden: &[u8]) {
    assert_eq!(mainstay_codec::encode(message).expect("encodes"), golden, "{message:?}");
    let decoded: T = mainstay_codec::decode(golden, 64 * 1024).expect("decodes");
    assert_eq!(format!("{decoded:?}"), format!("{message:?}"));
}

#[test]
fn the_messages_that_change_members_have_golden_bytes() {
    let notice =
        ClusterAssignment { cluster_id: 9, epoch: 2, founders: BTreeMap::from([(7, record())]) };
    assert_golden(&PeerRequest::ClusterAssignment(notice), &[&[8, 9, 2, 1, 7], RECORD].concat());
    let state = BootstrapState {
        node_id: 7,
        cluster_id: 9,
        record: record(),
        list: vec![BootstrapPeer { name: "a".to_owned(), peer_address: "h".to_owned() }],
        formats: (2, 3),
        initialised: true,
    };
    let golden = [&[5, 7, 9], RECORD, &[1, 1, b'a', 1, b'h', 2, 3, 1]].concat();
    assert_golden(&PeerResponse::Bootstrap(state), &golden);

    let request =
        MemberRequest { operation: MemberOperation::Remove { id: 7 }, force: true, dry_run: false };
    assert_golden(&PeerRequest::ChangeMembers(request), &[11, 2, 7, 1, 0]);
    let change = MemberChange {
        kind: MemberChangeKind::Removed,
        id: 7,
        name: "a".to_owned(),
        replaces: None,
        dry_run: false,
        failures_tolerated_before: 2,
        failures_tolerated_after: 1,
        cluster_id: 9,
        epoch: 3,
        took: Duration::new(1, 5),
    };
    let golden = [9, 0, 4, 7, 1, b'a', 0, 0, 4, 2, 9, 3, 1, 5];
    assert_golden(&PeerResponse::MembersChanged(Box::new(Ok(change))), &golden);
    assert_golden(&PeerResponse::MembersChanged(Box::new(Err(MembershipError::Busy))), &[9, 1, 3]);

    let (name, why) = ("a".to_owned(), "w".to_owned());
    let advice = Recommendation { action: AutopilotAction::Wait, id: 7, name, replaces: None, why };
    let state =
        AutopilotState { enabled: true, leader: 2, advice: vec![advice], decisions: vec![] };
    let golden = [10, 0, 1, 2, 1, 4, 7, 1, b'a', 0, 1, b'w', 0];
    assert_golden(&PeerResponse::Autopilot(Box::new(Ok(state))), &golden);
}

#[test]
fn the_report_of_a_loss_has_golden_bytes() {
    let loss = RecordedLoss { member: 3, first_revision: Some(7), last_revision: 9 };
    assert_golden(&PeerRequest::RecordLoss(loss), &[25, 3, 1, 7, 9]);
}

#[test]
fn the_calls_that_test_links_have_golden_bytes() {
    let bytes = Bytes::from_static(b"ab");
    assert_golden(&PeerRequest::Echo(bytes.clone()), &[26, 2, b'a', b'b']);
    assert_golden(&PeerResponse::Echo { bytes, failing_links: 3 }, &[18, 2, b'a', b'b', 3]);
    assert_golden(&PeerRequest::TestLinks, &[27]);
}

#[test]
fn the_call_for_options_has_golden_bytes() {
    assert_golden(&PeerRequest::Options, &[24]);
    let mut options = ProposedOptions::default();
    options.pair.site = Some("s".to_owned());
    options.settings.insert("a".to_owned(), 7);
    options.compared.insert("b".to_owned(), "c".to_owned());
    options.unused = Some(5);
    let golden =
        [17, 9, 0, 0, 0, 0, 0, 0, 0, 0, 1, 1, b's', 1, 1, b'a', 7, 1, 1, b'b', 1, b'c', 1, 5];
    assert_golden(&PeerResponse::Options { incarnation: 9, options: Box::new(options) }, &golden);
}

#[test]
fn the_calls_about_reservations_have_golden_bytes() {
    let (address, urls) = (|| "h".to_owned(), || vec!["u".to_owned()]);
    assert_golden(&PeerRequest::Claim { peer_address: address(), directory: 9 }, &[19, 1, b'h', 9]);
    for (operation, golden) in [
        (
            MemberOperation::Reserve {
                peer_address: address(),
                peer_urls: urls(),
                is_learner: true,
            },
            &[4, 1, b'h', 1, 1, b'u', 1][..],
        ),
        (MemberOperation::Claim { peer_address: address(), directory: 9 }, &[5, 1, b'h', 9]),
        (
            MemberOperation::Join { peer_address: address(), directory: 9, name: "n".to_owned() },
            &[8, 1, b'h', 9, 1, b'n'],
        ),
        (MemberOperation::PromoteCaughtUp { id: 7 }, &[6, 7]),
        (
            MemberOperation::SetPeerUrls { id: 7, peer_address: address(), peer_urls: urls() },
            &[7, 7, 1, b'h', 1, 1, b'u'],
        ),
    ] {
        assert_golden(&operation, golden);
    }
    assert_golden(&MembershipError::Unused, &[23]);
    assert_golden(&MembershipError::NoReservation { address: address() }, &[24, 1, b'h']);
    assert_golden(&MembershipError::AlreadyClaimed { id: 7, name: address() }, &[25, 7, 1, b'h']);
}

#[test]
fn the_other_calls_have_golden_bytes() {
    let following = FollowedLeader { term: 7, leader: 2 };
    let beat = HeartbeatRequest {
        incarnation: 9,
        sequence: 1,
        period_ms: 50,
        oldest_sync_ms: 0,
        lag_ms: 0,
        term: 3,
        leads: true,
        last: mainstay_leadership::LastEntry { term: 3, index: 8 },
        election: None,
    };
    let disk_pressure = DiskPressure { is_nearly_full: true, rejects_writes: false };
    let downtimes = DowntimeReport { term: 3, age_ms: 0, members: vec![(2, 90)] };
    let span = SpanContext { trace_id: [5; 16], span_id: [6; 8] };
    let forward_options = ForwardOptions { is_urgent: true, traced: vec![(0, span)] };
    let marked = [&[18, 1, 1, b'a', 1, 1, 0][..], &[5; 16], &[6; 8]].concat();
    for (call, golden) in [
        (PeerRequest::Heartbeat(beat.clone()), &[4, 9, 1, 50, 0, 0, 3, 1, 3, 8, 0][..]),
        (PeerRequest::Ping, &[5]),
        (PeerRequest::Placement(PlacementReport::default()), &[20, 0, 0, 0, 0, 0]),
        (PeerRequest::HandOver(Some(2)), &[6, 1, 2]),
        (PeerRequest::BootstrapQuery, &[7]),
        (PeerRequest::Forward(vec![Bytes::from_static(b"ab")]), &[9, 1, 2, b'a', b'b']),
        (PeerRequest::ForwardWithOptions(vec![Bytes::from_static(b"a")], forward_options), &marked),
        (PeerRequest::ReadIndex, &[10]),
        (PeerRequest::Standing, &[29]),
        (
            PeerRequest::Join { peer_address: "h".to_owned(), directory: 9, name: "n".to_owned() },
            &[30, 1, b'h', 9, 1, b'n'],
        ),
        (PeerRequest::Autopilot(5), &[12, 5]),
        (PeerRequest::Downtimes(downtimes), &[13, 3, 0, 1, 2, 90]),
        (PeerRequest::ReadIndexFor(following), &[14, 7, 2]),
        (PeerRequest::Confirm(following), &[15, 7, 2]),
        (PeerRequest::Secret(ClusterSecretRequest::Prepare { term: 7 }), &[17, 0, 7]),
        (
            PeerRequest::HeartbeatWithLinks(
                beat.clone(),
                FaultReport::default(),
                LinkReport { lossy: 2, has_seen_crash: true, is_gate_closed: false },
            ),
            &[28, 9, 1, 50, 0, 0, 3, 1, 3, 8, 0, 0, 0, 0, 2, 1, 0],
        ),
        (
            PeerRequest::HeartbeatWithFaults(beat, FaultReport { disk_pressure, unheard: 1 }),
            &[16, 9, 1, 50, 0, 0, 3, 1, 3, 8, 0, 1, 0, 1],
        ),
    ] {
        assert_golden(&call, golden);
    }
}

#[test]
fn the_other_responses_have_golden_bytes() {
    let pong = HeartbeatResponse {
        term: 3,
        leads: false,
        committed_index: 8,
        quorum_age_ms: None,
        oldest_sync_ms: Some(4),
    };
    let failure = vec![Err(ProposalFailure::OVERLOADED), Err(ProposalFailure::Unknown)];
    let hand_over = CompletedLeaderTransfer {
        from: 7,
        wanted: 5,
        leader: 6,
        term: 4,
        took: Duration::new(1, 2),
    };
    let lone = Some(LoneCluster { has_writes: true, started_ms: 9 });
    let standing =
        ClusterStanding { cluster_id: 7, epoch: 2, activity: ClusterActivity::Writable, lone };
    for (response, golden) in [
        (PeerResponse::Heartbeat(pong), &[3, 3, 0, 8, 0, 1, 4][..]),
        (PeerResponse::HandedOver(Ok(hand_over)), &[4, 0, 7, 5, 6, 4, 1, 2]),
        (
            PeerResponse::HandedOver(Err(HandOverError::Lagging { id: 5, behind: 9 })),
            &[4, 1, 6, 5, 9],
        ),
        (PeerResponse::Forwarded(failure), &[6, 2, 1, 1, 100, 1, 3]),
        (PeerResponse::ReadIndex(Some(8)), &[7, 1, 8]),
        (PeerResponse::Refused("no".to_owned()), &[8, 2, b'n', b'o']),
        (PeerResponse::Removed, &[11]),
        (PeerResponse::Standing(standing), &[19, 7, 2, 3, 1, 1, 9]),
        (PeerResponse::Confirmed(true), &[12, 1]),
        (PeerResponse::Secret(ClusterSecretResponse::Accepted(true)), &[13, 1, 1]),
    ] {
        assert_golden(&response, golden);
    }
}
