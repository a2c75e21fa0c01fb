//! Every route of both APIs honours each conditional header, or refuses it.

use mainstay_etcd::EtcdApi;

use crate::{
    harness::{Node, with_node},
    routes::Operation,
};

/// Conditions that do not hold for the key `a`, which exists.
const FALSE_CONDITIONS: [(&str, &str); 4] = [
    ("Mainstay-If-Lock", "q; token=1"),
    ("If-Match", "\"99\""),
    ("If-None-Match", "*"),
    ("If-Unmodified-Since", "Thu, 01 Jan 1970 00:00:00 GMT"),
];

/// The headers by which a repetition is recognised.
const IDENTITIES: [&[(&str, &str)]; 2] =
    [&[("Idempotency-Key", "k")], &[("Mainstay-Session", "1"), ("Mainstay-Session-Number", "1")]];

/// Requests that succeed in this order, for each operation that recognises a repetition.
const REPEATABLE: [(&str, &str, &str); 29] = [
    ("import", "/v1/cluster/import", r#"{"begin":{"source":7}}"#),
    ("import", "/v1/cluster/import", r#"{"end":{"after_revision":1,"revision":1}}"#),
    ("acquireLock", "/v1/locks/q?ttl_ms=600000", ""),
    ("releaseLock", "/v1/locks/q?token=2", ""),
    ("grantLease", "/v1/leases", r#"{"id":7,"ttl_ms":600000}"#),
    ("revokeLease", "/v1/leases/7", ""),
    ("putKey", "/v1/kv/a", "1"),
    ("deleteKey", "/v1/kv/a", ""),
    ("txn", "/v1/txn", r#"{"success":[{"put":{"key":"Yw==","value":""}}]}"#),
    ("compact", "/v1/compact", r#"{"revision":2}"#),
    ("openSession", "/v1/sessions", ""),
    ("changeAuth", "/v1/auth", r#"{"add_user":{"name":"ann"}}"#),
    ("scrub", "/v1/scrub", ""),
    ("changeProtection", "/v1/protection", r#"{"settings":{"client_rate":1000}}"#),
    ("changeClusterProtection", "/v1/cluster/protection", r#"{"settings":{"client_rate":2000}}"#),
    ("takeNodeSnapshot", "/v1/snapshot", ""),
    ("deleteKeys", "/v1/kv?prefix=c", ""),
    ("putUser", "/v1/auth/users/root", r#"{"password":"secret"}"#),
    ("addRole", "/v1/auth/roles/app", ""),
    ("grantRole", "/v1/auth/users/ann/roles/app", ""),
    ("limitRole", "/v1/auth/roles/app/limits", r#"{"space":"1MiB"}"#),
    ("storeProtection", "/v1/cluster/protection/stored", r#"{"settings":{"client_rate":3000}}"#),
    (
        "grantPermission",
        "/v1/auth/roles/app/permissions",
        r#"{"keys":{"key_text":"a"},"access":"read"}"#,
    ),
    ("revokePermission", "/v1/auth/roles/app/permissions", r#"{"keys":{"key_text":"a"}}"#),
    ("revokeRole", "/v1/auth/users/ann/roles/app", ""),
    ("deleteRole", "/v1/auth/roles/app", ""),
    ("deleteUser", "/v1/auth/users/ann", ""),
    ("scrubCluster", "/v1/cluster/scrub?wait_ms=60000", ""),
    ("disableAuth", "/v1/auth/disable", ""),
];

async fn revision(node: &Node) -> String {
    node.get("/v1/kv/a").await.header("mainstay-revision").to_owned()
}

#[test]
fn no_native_route_ignores_a_condition() {
    with_node(async |node| {
        node.put("/v1/kv/a", "1").await;
        let before = revision(&node).await;
        for operation in Operation::all() {
            let query = if operation.id == "deleteKeys" { "?prefix=a" } else { "" };
            let (method, path) = (operation.method.as_str(), operation.path() + query);
            let body = if operation.id == "txn" { REPEATABLE[8].2 } else { "" };
            for (name, value) in FALSE_CONDITIONS {
                // These two only spare a reader what it has.
                if method == "GET" && matches!(name, "If-None-Match" | "If-Unmodified-Since") {
                    continue;
                }
                let response = node.send(method, &path, &[(name, value)], body).await;
                let wanted: &[&str] = match operation.takes(name) {
                    true => &["lock_not_held", "compare_failed", "exists"],
                    false => &["bad_header"],
                };
                assert!(wanted.contains(&response.code().as_str()), "{method} {path} {name}");
            }
            if method != "GET" && !operation.takes("Idempotency-Key") {
                for headers in IDENTITIES {
                    let response = node.send(method, &path, headers, "").await;
                    assert_eq!(response.code(), "bad_header", "{method} {path} {headers:?}");
                }
            }
        }
        assert_eq!(revision(&node).await, before);
        node
    });
}

#[test]
fn every_native_route_that_takes_an_idempotency_key_recognises_a_repetition() {
    let all = Operation::all();
    let settings = ("changeSettings", "/v1/cluster/settings", r#"{"read_only":true}"#);
    let cases = || REPEATABLE.into_iter().chain([settings]);
    for operation in all.iter().filter(|it| it.takes("Idempotency-Key")) {
        let is_idempotent =
            ["keepLeaseAlive", "logIn", "cancelJob", "enableAuth"].contains(&operation.id.as_str());
        // The tests of two sites have the archive that these need.
        let needs_archive = ["/v1/dr/", "/v1/backup/", "/reliability/"]
            .iter()
            .any(|start| operation.path().starts_with(start));
        let is_tested = cases().any(|case| case.0 == operation.id);
        assert!(is_idempotent || needs_archive || is_tested, "{}", operation.id);
    }
    with_node(async |node| {
        for ((id, path, body), key) in cases().zip(0..) {
            let method = &all.iter().find(|it| it.id == id).expect("is an operation").method;
            let key = key.to_string();
            let send = async || node.send(method, path, &[("Idempotency-Key", &key)], body).await;
            let (first, second) = (send().await, send().await);
            assert_eq!(
                (first.status.as_u16(), first.header("mainstay-repeated")),
                (200, ""),
                "{id}"
            );
            assert_eq!(
                (second.status.as_u16(), second.header("mainstay-repeated")),
                (200, "true"),
                "{id}"
            );
        }
        node
    });
}

#[test]
fn every_call_of_the_etcd_api_refuses_the_conditions_that_it_would_ignore() {
    with_node(async |node| {
        for path in EtcdApi::paths() {
            let is_json = EtcdApi::is_gateway_path(path);
            let content =
                ("content-type", if is_json { "application/json" } else { "application/grpc" });
            for headers in FALSE_CONDITIONS.iter().map(std::slice::from_ref) {
                let response = node.send("POST", path, &[headers, &[content]].concat(), "").await;
                if is_json {
                    assert_eq!(response.code(), "bad_header", "{path} {headers:?}");
                } else {
                    assert_eq!(response.header("grpc-status"), "3", "{path} {headers:?}");
                    assert!(response.header("grpc-message").contains("honoured"), "{path}");
                }
            }
        }
        node
    });
}

#[test]
fn a_write_of_the_etcd_api_with_a_key_takes_effect_once_and_is_never_rejected_for_it() {
    let long = "k".repeat(200);
    let long_key = [("Idempotency-Key", &*long)];
    with_node(async |node| {
        for (headers, key) in
            [(IDENTITIES[0], "YQ=="), (IDENTITIES[1], "Yg=="), (&long_key, "Yw==")]
        {
            let send = async |path: &str, body: &str| {
                let response = node.send("POST", path, headers, body.replace("KEY", key)).await;
                assert_eq!(response.status, 200, "{path} {headers:?}");
                response.json()
            };
            let create = r#"{"compare":[{"key":"KEY","target":"CREATE"}],"success":[{"request_put":{"key":"KEY"}}]}"#;
            let read = r#"{"success":[{"request_range":{"key":"KEY"}}]}"#;
            let version = async || {
                send("/v3/kv/txn", read).await["responses"][0]["response_range"]["kvs"][0]["version"].take()
            };
            for (value, wanted) in [("MQ==", "1"), ("MQ==", "1"), ("Mg==", "2")] {
                send("/v3/kv/put", &format!(r#"{{"key":"KEY","value":"{value}"}}"#)).await;
                assert_eq!(version().await, wanted);
            }
            for _poll in 0..3 {
                assert!(send("/v3/kv/txn", create).await["succeeded"].is_null());
            }
            send("/v3/kv/deleterange", r#"{"key":"KEY"}"#).await;
            for _copy in 0..2 {
                assert_eq!(send("/v3/kv/txn", create).await["succeeded"], true);
            }
            assert_eq!(version().await, "1");
        }
        node
    });
}

#[test]
fn a_full_table_of_idempotency_keys_rejects_neither_a_release_nor_a_write_of_the_etcd_api() {
    with_node(async |node| {
        let token = node.put("/v1/locks/q?ttl_ms=600000", "").await.json()["token"].take();
        let settings = r#"{"quota_bytes":16777216,"idempotency_share_percent":1}"#;
        assert_eq!(node.put("/v1/cluster/settings", settings).await.status, 200);
        // The outcome of this transaction alone is more than the share.
        node.put("/v1/kv/a", "x".repeat(200_000)).await;
        let read = r#"{"success":[{"range":{"key":"YQ=="}}]}"#;
        assert_eq!(
            node.send("POST", "/v1/txn", &[("Idempotency-Key", "large")], read).await.status,
            200
        );

        let release = format!("/v1/locks/q?token={}", token.as_str().expect("is text"));
        for (method, path, body, status) in [
            ("PUT", "/v1/kv/b", "1", 429),
            ("POST", "/v3/kv/put", r#"{"key":"Yg=="}"#, 200),
            ("DELETE", &release, "", 200),
        ] {
            assert_eq!(node.send(method, path, IDENTITIES[0], body).await.status, status, "{path}");
        }
        node
    });
}

#[test]
fn a_command_runs_again_with_another_body_after_a_failure_and_as_a_dry_run() {
    with_node(async |node| {
        let (rate, wrong) =
            (r#"{"settings":{"client_rate":1000}}"#, r#"{"settings":{"no_such":1}}"#);
        for (query, body, wanted) in [
            ("?dry_run=true", rate, (200, "")),
            ("?dry_run=true", rate, (200, "")),
            ("", wrong, (400, "")),
            ("", wrong, (400, "")),
            ("", rate, (200, "")),
            ("", r#"{"settings":{"client_rate":2000}}"#, (200, "")),
            ("", rate, (200, "true")),
        ] {
            let response =
                node.send("PUT", &format!("/v1/protection{query}"), IDENTITIES[0], body).await;
            assert_eq!(
                (response.status.as_u16(), response.header("mainstay-repeated")),
                wanted,
                "{body}"
            );
        }
        assert!(node.get("/v1/protection").await.json().to_string().contains("2000"));
        node
    });
}

#[test]
fn a_guard_does_not_count_as_an_operation() {
    with_node(async |node| {
        let token = node.put("/v1/locks/q?ttl_ms=600000", "").await.json()["token"].take();
        let guard = format!("q; token={}", token.as_str().expect("is text"));
        for (count, status) in [(128, 200), (129, 400)] {
            let reads = vec![serde_json::json!({"range": {"key": "YQ=="}}); count];
            let body = serde_json::json!({"success": reads}).to_string();
            for key in [&[][..], &[("Idempotency-Key", "k")]] {
                let headers = [key, &[("Mainstay-If-Lock", &guard)]].concat();
                assert_eq!(
                    node.send("POST", "/v1/txn", &headers, body.clone()).await.status,
                    status
                );
            }
        }
        node
    });
}
