//! Administration with nothing but HTTP, on a cluster of one.

use serde_json::json;

use crate::{harness::with_node, routes::Operation};

#[test]
fn what_can_be_put_can_be_read_and_sent_back_unchanged() {
    with_node(async |node| {
        node.put("/v1/kv/a", "1").await;
        // The body of a lock's `PUT` is only the caller's value, a password cannot be read, and the
        // limits of all members are read for each member, and those of a role with the role.
        let exceptions = [
            "acquireLock",
            "putUser",
            "addRole",
            "grantRole",
            "limitRole",
            "changeClusterProtection",
            "storeProtection",
        ];
        let is_stored = |it: &&Operation| it.method == "PUT" && !exceptions.contains(&&*it.id);
        for operation in Operation::all().iter().filter(is_stored) {
            let path = operation.template.replace("{key}", "a");
            let read = node.get(&path).await;
            assert_eq!(read.status, 200, "{path}");
            let sent = node.put(&path, read.body.clone()).await;
            assert_eq!(sent.status, 200, "{path}: {:?}", sent.body);
            assert_eq!(node.get(&path).await.body, read.body, "{path}");
        }
        node
    });
}

#[test]
fn numbers_may_be_json_numbers_and_an_older_format_is_ignored() {
    with_node(async |node| {
        let limits = node.put("/v1/protection", r#"{"settings":{"client_rate":1000}}"#).await;
        assert_eq!(limits.json()["settings"]["client_rate"], "1000");
        let settings = node.put("/v1/cluster/settings", r#"{"format":1,"key_bytes_max":99}"#).await;
        assert_eq!(settings.json()["key_bytes_max"], "99");
        assert_ne!(settings.json()["format"], "1");
        node
    });
}

#[test]
fn a_mistake_is_explained_in_the_terms_of_http() {
    with_node(async |node| {
        let settings = async |body| node.put("/v1/cluster/settings", body).await;
        let client_port = json!({"peer_address": node.address}).to_string();
        assert_eq!(settings(r#"{"read_only":true}"#).await.status, 200);
        for (refused, says) in [
            (
                node.put("/v1/kv/a", "1").await,
                r#"PUT /v1/cluster/settings with {"read_only":false}"#,
            ),
            (settings(r#"{"heartbeat_ms":900}"#).await, "must be longer than heartbeat_ms, 900 ms"),
            (settings(r#"{"format":99,"autopilot":true}"#).await, "format cannot be changed"),
            (settings(r#"{"autopilot":"yes"}"#).await, "(at autopilot)"),
            (settings(r#"{"quota":1}"#).await, "unknown field `quota`, expected one of"),
            (
                node.put("/v1/protection", r#"{"settings":{"node_rate":-1}}"#).await,
                "node_rate is 1",
            ),
            (node.get("/v1/cluster/members/n9").await, "GET /v1/cluster/members shows"),
            (node.post("/v1/cluster/members", client_port).await, "this is a client port"),
        ] {
            let detail = refused.json()["detail"].as_str().expect("is text").to_owned();
            assert!(detail.contains(says), "{detail}");
        }
        node
    });
}

#[test]
fn the_members_and_the_findings_of_the_doctor_have_their_routes() {
    with_node(async |node| {
        let members = node.get("/v1/cluster").await.json()["members"].take();
        assert_eq!(node.get("/v1/cluster/members").await.json(), json!({"members": members}));
        assert_eq!(node.get("/v1/cluster/members/n1").await.json(), members[0]);
        assert_eq!(node.get("/v1/cluster/members/99").await.code(), "unknown_member");
        let diagnosis = node.get("/v1/doctor").await.json();
        assert_ne!(diagnosis["status"], "ok", "a cluster of one tolerates no failure");
        let findings = diagnosis["findings"].as_array().expect("is a list");
        assert!(
            findings.iter().any(|it| it["node"] == "n1" && it["status"] == "ok"),
            "{diagnosis}"
        );
        node
    });
}

#[test]
fn the_keys_of_a_prefix_are_put_back_but_for_excluded_ones() {
    with_node(async |node| {
        for key in ["a/changed", "a/deleted", "a/same", "a/x", "b"] {
            node.put(&format!("/v1/kv/{key}"), "old").await;
        }
        for key in ["a/changed", "a/new", "a/x", "b"] {
            node.put(&format!("/v1/kv/{key}"), "new").await;
        }
        node.delete("/v1/kv/a/deleted").await;
        let request = r#"{"prefixes":["YS8="],"exclude":["YS94"],"revision":6}"#;
        let wanted = json!({
            "to_write": "2", "to_delete": "1", "unchanged": "1", "leased": "0", "done": "3",
            "skipped": [],
            "understood": "restore the keys with the prefix 'a/' to revision 6, but not the keys with \
                the prefix 'a/x'",
        });
        assert_eq!(node.post("/v1/restore-keys", request).await.json(), wanted);
        for (key, value) in
            [("a/changed", "old"), ("a/deleted", "old"), ("a/x", "new"), ("b", "new")]
        {
            assert_eq!(node.get(&format!("/v1/kv/{key}")).await.body, value, "{key}");
        }
        assert_eq!(node.get("/v1/kv/a/new").await.status, 404);
        node
    });
}

#[test]
fn more_keys_than_a_node_holds_in_memory_are_restored_only_by_a_job() {
    with_node(async |node| {
        for number in 0..33 {
            node.put(&format!("/v1/kv/{number}"), vec![0; 1024 * 1024]).await;
        }
        node.delete("/v1/kv?prefix=&force").await;
        let request = r#"{"prefixes":[""],"revision":34,"force":true}"#;
        assert_eq!(node.post("/v1/restore-keys", request).await.code(), "answer_too_large");
        assert_eq!(node.get("/v1/kv?count_only").await.json()["count"], "0");

        let job = node.post("/v1/backup/restore-keys?wait_ms=60000", request).await.json();
        assert_eq!(job["state"], "succeeded", "{job}");
        assert_eq!(node.get("/v1/kv?count_only").await.json()["count"], "33");
        node
    });
}

#[test]
fn sizes_and_times_in_settings_may_have_units_and_come_back_as_numbers() {
    with_node(async |node| {
        let change = r#"{"quota_bytes":"1 GiB","session_ttl_ms":"10m","key_bytes_max":99}"#;
        let settings = node.put("/v1/cluster/settings", change).await.json();
        assert_eq!(settings["quota_bytes"], "1073741824");
        assert_eq!(settings["session_ttl_ms"], 600_000);
        assert_eq!(settings["key_bytes_max"], "99");
        for (change, expected) in [
            (r#"{"quota_bytes":"10m30s"}"#, "such as 512MiB"),
            (r#"{"compaction_age_ms":"500us"}"#, "(at compaction_age_ms)"),
            (r#"{"heartbeat_ms":-1}"#, "(at heartbeat_ms)"),
            (r#"{"txn_operations_max":"1k"}"#, "a whole number"),
        ] {
            let refusal = node.put("/v1/cluster/settings", change).await.json();
            assert_eq!(refusal["code"], "malformed_json", "{change}");
            assert!(refusal["detail"].to_string().contains(expected), "{refusal}");
        }
        node
    });
}
