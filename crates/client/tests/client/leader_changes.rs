//! Changes of leader, and the failure detector.

use mainstay_client::{ElectionPhases, TookEffect};

use crate::scripted_node::{Node, Reply, client, dead_endpoint, json, problem};

const CHANGED: &str = r#"{"changed":true,"from":"11","from_name":"n1","leader":"12","leader_name":"n2","term":"5","took_ms":12,"wanted":"12","wanted_name":"n2"}"#;

#[tokio::test(start_paused = true)]
async fn leadership_is_transferred_with_or_without_a_named_target() {
    let dead = dead_endpoint();
    let node = Node::start([json(CHANGED), json(CHANGED)]);
    let client = client(&[&dead, &node.endpoint]);
    let change = client.transfer_leadership(Some("n2")).await.expect("changed").value;
    assert_eq!((change.leader, change.leader_name.as_deref()), (12, Some("n2")));
    assert_eq!((change.changed, change.term, change.took_ms), (true, 5, 12));
    client.transfer_leadership(None).await.expect("changed");
    let seen = node.seen();
    assert_eq!(seen[0].line, "POST /v1/cluster/leader HTTP/1.1");
    assert_eq!((seen[0].body.as_str(), seen[1].body.as_str()), (r#"{"to":"n2"}"#, "{}"));
}

#[tokio::test(start_paused = true)]
async fn a_transfer_of_unknown_outcome_is_not_retried() {
    for lost in [Reply::Drop, Reply::Silence, problem(504, "outcome_unknown", "unknown", "")] {
        let first = Node::start([lost]);
        let second = Node::start([json(CHANGED)]);
        let client = client(&[&first.endpoint, &second.endpoint]);
        let error = client.transfer_leadership(Some("n2")).await.expect_err("nobody knows");
        assert_eq!(error.took_effect, TookEffect::Unknown);
        assert_eq!((first.seen().len(), second.seen().len()), (1, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_transfer_fails_and_one_without_a_leader_is_retried() {
    for code in ["lagging", "not_healthy", "not_a_voter", "no_candidate", "busy"] {
        let more = r#","retry_after_ms":1000"#;
        let node = Node::start([problem(409, code, "no", more), json(CHANGED)]);
        let error = client(&[&node.endpoint]).transfer_leadership(None).await.expect_err(code);
        assert_eq!((error.code(), error.took_effect), (Some(code), TookEffect::No));
        assert_eq!(node.seen().len(), 1);
    }
    let node = Node::start([problem(503, "no_leader", "no", ""), json(CHANGED)]);
    client(&[&node.endpoint]).transfer_leadership(None).await.expect("at the second attempt");
}

#[tokio::test(start_paused = true)]
async fn a_node_reports_its_peers_and_the_causes_of_elections() {
    let reported = r#"{"node":{"id":"11","name":"n1","leader":null,"leader_name":null,"score":1,
        "reason":"scheduling_lag","scheduling_lag_ms":12.5,"oldest_sync_ms":0,"stall_budget_ms":300,
        "silent_peers":1,"local_pauses":"2","unknown_heartbeats":"0","new":"in a later version"},
        "peers":[{"id":"12","name":"n2","level":"suspect","phi":9.25,"suspect_threshold":9,
        "failed_threshold":18,"score":1,"reason":"scheduling_lag","mean_ms":50.1,"deviation_ms":5,
        "acceptable_pause_ms":50,"tail_scale_ms":25,"period_ms":50,"silence_ms":181.5,
        "oldest_sync_ms":1,"scheduling_lag_ms":0.5,"tail_share":0.02,"samples":"200",
        "incarnation":"18446744073709551615","heartbeats":"900","missed":"3","mistakes":"0",
        "ignored":{"duplicate":"1","reordered":"2","old_incarnation":"3","absurd":"4"}}],
        "elections":[{"term":"5","leader":"12","leader_name":"n2","previous":"11",
        "previous_name":"n1","at_ms":1700000000000,"cause":"silence","why":"it was silent",
        "numbers":{"phi":8.25,"threshold":8},
        "phases":{"silence_ms":312,"pre_vote_ms":null,"vote_ms":6,"ready_ms":9}}]}"#;
    let node = Node::start([Reply::Drop, json(reported)]);
    let response = client(&[&node.endpoint]).failure_detector(7).await.expect("a read is repeated");
    let reported = response.value;
    assert_eq!(
        (reported.node.leader, reported.node.score, reported.node.local_pauses),
        (None, 1, 2)
    );
    let peer = &reported.peers[0];
    assert_eq!((peer.phi, peer.suspect_threshold, peer.incarnation), (Some(9.25), 9.0, u64::MAX));
    assert_eq!(peer.ignored.total(), 10);
    let election = &reported.elections[0];
    assert_eq!((election.previous, election.numbers["phi"]), (Some(11), 8.25));
    let phases = ElectionPhases {
        silence_ms: Some(312),
        pre_vote_ms: None,
        vote_ms: Some(6),
        ready_ms: Some(9),
    };
    assert_eq!(election.phases, phases);
    assert_eq!(node.seen()[1].line, "GET /v1/failure-detector?limit=7 HTTP/1.1");
}
