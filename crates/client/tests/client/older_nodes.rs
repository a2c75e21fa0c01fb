//! Nodes of older releases: without a single report, and without names of locks in base64.

use mainstay_client::{diagnosis::State, doctor::examine};

use crate::scripted_node::{Node, client, json, problem};

const CLUSTER: &str = r#"{"cluster_id":"9","epoch":"1","term":"2","leader":"12","revision":"9",
    "failures_tolerated":0,"members":[{"id":"12","name":"n1","role":"leader","voter":true,
    "peer_address":"","client_urls":[],"healthy":true}],
    "node":{"id":"12","revision":"9","committed_index":"9","applied_index":"9"}}"#;

const NODE: &str = r#"{"id":"12","name":"n1","version":"0.1.0","wall_clock_ms":1,"peers":[],
    "disk":{"syncs":"1","oldest_sync_ms":0,"log_bytes":"1","free_bytes":null,"reserve_in_use":false},
    "store":{"bytes":"1","quota_bytes":"9000","keys":"1","warning":false,"full":false}}"#;

#[tokio::test(start_paused = true)]
async fn a_part_whose_call_fails_is_unknown_and_one_without_a_route_is_not() {
    for (status, code, is_unknown) in [(404, "unknown_route", false), (500, "internal", true)] {
        let known = [problem(404, "unknown_route", "no", ""), json(CLUSTER), json(NODE)];
        let parts = std::iter::repeat_n(problem(status, code, "no", ""), 1_000);
        let node = Node::start(known.into_iter().chain(parts));
        let examination = examine(&client(&[&node.endpoint]), vec![node.endpoint.clone()]).await;
        let (diagnosis, probe) = (examination.diagnosis, examination.probe);
        assert!(probe.probes[0].observation.is_ok(), "{probe:?}");
        assert!(probe.findings().iter().any(|finding| finding.found == "all run 0.1.0"));
        let mut conditions = std::iter::once(&diagnosis.main).chain(&diagnosis.others);
        assert_eq!(conditions.any(|it| it.state == State::Unknown), is_unknown, "{diagnosis:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_goes_into_the_path_for_an_older_node_and_counts_only_if_it_arrives() {
    for (name_base64, is_read) in [("L2E=", true), ("YQ==", false)] {
        let status = r#""revision":"9","limit":1,"holders":[],"waiting":"0""#;
        let status = json(&format!(r#"{{"name":"{name_base64}",{status}}}"#));
        let node = Node::start([problem(400, "bad_parameter", "no", ""), status]);
        assert_eq!(client(&[&node.endpoint]).lock_status(b"/a").await.is_ok(), is_read);
        let lines: Vec<_> = node.seen().into_iter().map(|seen| seen.line).collect();
        let wanted = ["/v1/locks/?name_base64=L2E%3D", "/v1/locks/%2Fa"];
        assert_eq!(lines, wanted.map(|target| format!("GET {target} HTTP/1.1")));
    }
}
