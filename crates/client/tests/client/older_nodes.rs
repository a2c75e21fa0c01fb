//! The examination of a node of a release that has no single report.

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
        let mut conditions = std::iter::once(&diagnosis.main).chain(&diagnosis.others);
        assert_eq!(conditions.any(|it| it.state == State::Unknown), is_unknown, "{diagnosis:?}");
    }
}
