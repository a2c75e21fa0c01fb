//! Every operation that is not a read takes `?dry_run=true`, checks its request and changes nothing.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::{
    harness::{Node, with_node},
    routes::Operation,
};

/// Fields that say what happened, and not what would.
const OF_THE_CHANGE: [&str; 17] = [
    "dry_run",
    "ttl_ms",
    "token",
    "revision",
    "auth_revision",
    "session",
    "index",
    "took_ms",
    "done",
    "limits",
    "stored",
    "verified",
    "nodes",
    "state",
    "scrub",
    "started_ms",
    "ended_ms",
];

/// Requests in the order in which they are made: operation, target, body and status. Operations that
/// need several nodes or an archive succeed only in the tests of real clusters.
const CASES: &[(&str, &str, &str, u16)] = &[
    ("import", "/v1/cluster/import?", r#"{"forget":{"keys":[]}}"#, 409),
    ("import", "/v1/cluster/import?", r#"{"begin":{"source":7}}"#, 200),
    ("putKey", "/v1/kv/a?", "1", 503),
    ("import", "/v1/cluster/import?", r#"{"end":{"after_revision":5,"revision":5}}"#, 409),
    ("import", "/v1/cluster/import?", r#"{"end":{"after_revision":1,"revision":1}}"#, 200),
    ("putKey", "/v1/kv/a?lease=7&", "1", 404),
    ("grantLease", "/v1/leases?", r#"{"id":7,"ttl_ms":600000}"#, 200),
    ("grantLease", "/v1/leases?", r#"{"id":7,"ttl_ms":600000}"#, 409),
    ("putKey", "/v1/kv/a?lease=7&", "1", 200),
    ("putKey", "/v1/kv/b?", "1", 200),
    ("putKey", "/v1/kv/b?", "2", 200),
    ("keepLeaseAlive", "/v1/leases/7/keep-alive?", "", 200),
    ("keepLeaseAlive", "/v1/leases/8/keep-alive?", "", 404),
    ("revokeLease", "/v1/leases/7?", "", 200),
    ("revokeLease", "/v1/leases/7?", "", 404),
    ("restoreKeys", "/v1/restore-keys?force&", r#"{"prefixes":[""],"revision":3}"#, 200),
    ("txn", "/v1/txn?", r#"{"success":[{"put":{"key":"Yw==","value":""}}]}"#, 200),
    ("txn", "/v1/txn?", r#"{"success":[{"delete":{"key":"Yw==","want_previous":true}}]}"#, 200),
    ("batch", "/v1/batch?", r#"{"operations":[{"put":{"key":"Yw==","value":""}}]}"#, 200),
    ("batch", "/v1/batch?", r#"{"operations":[{"delete":{"key":"Yw=="}},{}]}"#, 200),
    ("deleteKey", "/v1/kv/b?", "", 200),
    ("compact", "/v1/compact?", r#"{"revision":99}"#, 400),
    ("compact", "/v1/compact?", r#"{"revision":4}"#, 200),
    ("compact", "/v1/compact?", r#"{"revision":4}"#, 410),
    ("restoreKeys", "/v1/restore-keys?force&", r#"{"prefixes":[""],"revision":3}"#, 410),
    ("acquireLock", "/v1/locks/q?lease=9&", "", 404),
    ("grantLease", "/v1/leases?", r#"{"id":9,"ttl_ms":600000}"#, 200),
    ("acquireLock", "/v1/locks/q?lease=9&", "", 200),
    ("acquireLock", "/v1/locks/q?ttl_ms=1000&", "", 409),
    ("releaseLock", "/v1/locks/q?token=12&", "", 200),
    ("releaseLock", "/v1/locks/q?token=12&", "", 412),
    ("openSession", "/v1/sessions?", "", 200),
    ("changeAuth", "/v1/auth?", r#"{"add_user":{"name":"ann"}}"#, 200),
    ("changeAuth", "/v1/auth?", r#"{"add_user":{"name":"ann"}}"#, 200),
    ("changeAuth", "/v1/auth?", r#"{"add_user":{"name":"ann","password":"a"}}"#, 409),
    ("changeAuth", "/v1/auth?", r#"{"enable":{}}"#, 409),
    ("putUser", "/v1/auth/users/bob?", r#"{"password":"first"}"#, 200),
    ("putUser", "/v1/auth/users/bob?", r#"{"password":"second"}"#, 200),
    ("putUser", "/v1/auth/users/bob?", "", 409),
    ("addRole", "/v1/auth/roles/app?", "", 200),
    ("grantRole", "/v1/auth/users/bob/roles/app?", "", 200),
    (
        "grantPermission",
        "/v1/auth/roles/app/permissions?",
        r#"{"keys":{"key_text":"a"},"access":"read"}"#,
        200,
    ),
    ("revokePermission", "/v1/auth/roles/app/permissions?", r#"{"keys":{"key_text":"a"}}"#, 200),
    ("limitRole", "/v1/auth/roles/app/limits?", r#"{"space":"1MiB"}"#, 200),
    ("limitRole", "/v1/auth/roles/none/limits?", r#"{"space":"1MiB"}"#, 404),
    ("revokeLeasesOfUser", "/v1/leases?user=bob&", "", 200),
    ("revokeLeasesOfUser", "/v1/leases?user=nobody&", "", 404),
    ("revokeRole", "/v1/auth/users/bob/roles/app?", "", 200),
    ("deleteRole", "/v1/auth/roles/app?", "", 200),
    ("deleteUser", "/v1/auth/users/bob?", "", 200),
    ("deleteUser", "/v1/auth/users/bob?", "", 404),
    ("enableAuth", "/v1/auth/enable?", "", 409),
    ("disableAuth", "/v1/auth/disable?", "", 200),
    ("putKey", "/v1/kv/c/1?", "1", 200),
    ("deleteKeys", "/v1/kv?prefix=c/&", "", 200),
    ("logIn", "/v1/auth/login?", r#"{"name":"ann","password":"a"}"#, 409),
    ("changeProtection", "/v1/protection?", r#"{"settings":{"client_rate":9000}}"#, 200),
    ("changeProtection", "/v1/protection?", r#"{"settings":{"node_rate":10}}"#, 400),
    (
        "changeClusterProtection",
        "/v1/cluster/protection?",
        r#"{"settings":{"client_rate":8000}}"#,
        200,
    ),
    (
        "storeProtection",
        "/v1/cluster/protection/stored?",
        r#"{"settings":{"client_rate":7000}}"#,
        200,
    ),
    ("scrub", "/v1/scrub?", "", 200),
    ("scrubCluster", "/v1/cluster/scrub?wait_ms=60000&", "", 200),
    ("verifyBackup", "/v1/backup/verify?", "", 409),
    (
        "restoreKeysFromBackup",
        "/v1/backup/restore-keys?force&",
        r#"{"prefixes_text":[""],"revision":3}"#,
        409,
    ),
    ("cancelJob", "/v1/jobs/1-1?", "", 404),
    ("takeNodeSnapshot", "/v1/snapshot?", "", 200),
    ("transferLeadership", "/v1/cluster/leader?", r#"{"to":"n1"}"#, 200),
    ("transferLeadership", "/v1/cluster/leader?", "", 409),
    ("addMember", "/v1/cluster/members?", r#"{"peer_address":"127.0.0.1:1"}"#, 409),
    ("promoteMember", "/v1/cluster/members/n1/promote?", "", 200),
    ("removeMember", "/v1/cluster/members/n1?force&", "", 409),
    ("resetBreaker", "/reliability/circuit-breaker/archive/reset?", "", 404),
    ("archiveBase", "/v1/backup/base?", "", 409),
    ("startDrill", "/v1/backup/drills?", "", 409),
    ("switchOver", "/v1/dr/switchover?", "", 409),
    ("failOver", "/v1/dr/failover?force&", "", 409),
    ("failBack", "/v1/dr/failback?", "", 409),
    ("drillSites", "/v1/dr/drill?", "", 409),
    ("cancelFailover", "/v1/dr/cancel?", "", 409),
    ("pauseFailover", "/v1/dr/pause?", "", 409),
    ("resumeFailover", "/v1/dr/resume?", "", 409),
    ("setPairRules", "/v1/dr/pair/rules?", r#"{"archive_days":3}"#, 409),
    ("applyPairOptions", "/v1/dr/pair/apply?", "", 409),
    ("moveWitness", "/v1/dr/pair/witness?", r#"{"endpoints":["127.0.0.1:1"]}"#, 409),
    ("checkWitness", "/v1/dr/pair/witness/check?", r#"{"endpoints":["127.0.0.1:1"]}"#, 409),
    ("leavePair", "/v1/dr/pair/leave?", r#"{"force":true}"#, 409),
    ("changeSettings", "/v1/cluster/settings?", r#"{"heartbeat_ms":900}"#, 400),
    ("changeSettings", "/v1/cluster/settings?", r#"{"read_only":true}"#, 200),
    ("putKey", "/v1/kv/a?", "1", 503),
];

/// The end of the log, the newest snapshot, and the limits: whatever a request can change.
async fn state(node: &Node) -> [Value; 3] {
    let own = node.get("/v1/cluster").await.json()["node"].take();
    let limits = node.get("/v1/protection").await.json()["settings"].take();
    [own["last_log_index"].clone(), own["snapshot_index"].clone(), limits]
}

fn prediction(mut response: Value) -> Value {
    let fields = response.as_object_mut().expect("is an object");
    // A job gets its id when it starts.
    if fields.contains_key("started_ms") {
        fields.remove("id");
    }
    fields.retain(|name, _value| !OF_THE_CHANGE.contains(&name.as_str()));
    // Each operation of a batch has a revision of its own.
    for result in fields.get_mut("results").and_then(Value::as_array_mut).into_iter().flatten() {
        *result = prediction(result.take());
    }
    response
}

#[test]
fn every_operation_that_is_not_a_read_has_a_case() {
    let all = Operation::all();
    let changes = all.iter().filter(|it| it.method != "GET").map(|it| it.id.as_str());
    assert_eq!(changes.collect::<BTreeSet<_>>(), CASES.iter().map(|case| case.0).collect());
}

#[test]
fn a_dry_run_changes_nothing_and_predicts_the_response() {
    with_node(async |node| {
        // Otherwise the node takes the snapshot of the new format during a dry run.
        assert_eq!(node.post("/v1/snapshot", "").await.status, 200);
        let all = Operation::all();
        for (id, target, body, status) in CASES {
            let method = &all.iter().find(|it| it.id == *id).expect("is an operation").method;
            let before = state(&node).await;
            let dry_run =
                async || node.send(method, &format!("{target}dry_run=true"), &[], *body).await;
            let dry = dry_run().await;
            assert_eq!(state(&node).await[1..], before[1..], "{id} {body}");
            // The leader also appends entries of its own, but not during every request.
            node.until("a dry run leaves the log as it is", async |node| {
                let before = state(node).await;
                dry_run().await;
                state(node).await == before
            })
            .await;
            assert_eq!(dry.status, *status, "{id} {body}: {:?}", dry.body);
            assert_eq!(dry.header("mainstay-dry-run"), "true", "{id}");
            assert_eq!(dry.json()["dry_run"], true, "{id}");
            let real = node.send(method, &format!("{target}dry_run=false"), &[], *body).await;
            assert_eq!(real.header("mainstay-dry-run"), "", "{id}");
            assert_eq!(prediction(dry.json()), prediction(real.json()), "{id} {body}");
        }
        node
    });
}

#[test]
fn a_dry_run_checks_conditions_and_leaves_an_idempotency_key_unused() {
    with_node(async |node| {
        let once = [("if-none-match", "*"), ("idempotency-key", "k")];
        assert_eq!(node.send("PUT", "/v1/kv/a?dry_run", &once, "1").await.status, 200);
        let real = node.send("PUT", "/v1/kv/a", &once, "2").await;
        assert_eq!((real.status.as_u16(), real.header("mainstay-repeated")), (200, ""));
        assert_eq!(node.send("PUT", "/v1/kv/a?dry_run", &once[..1], "3").await.code(), "exists");
        node
    });
}

#[test]
fn a_dry_run_that_is_asked_for_wrongly_is_refused() {
    with_node(async |node| {
        for query in ["dry_run=maybe", "dry_run&dry_run=false", "dry-run=true", "dryrun"] {
            for (method, path) in [("PUT", "/v1/kv/a"), ("POST", "/v1/sessions")] {
                let refused = node.send(method, &format!("{path}?{query}"), &[], "").await;
                assert_eq!(refused.code(), "bad_parameter", "{path}?{query}");
                assert!(refused.json()["detail"].to_string().contains("dry_run"), "{query}");
            }
        }
        let of_etcd = node.post("/v3/kv/put?dry_run=true", r#"{"key":"YQ=="}"#).await;
        assert_eq!(of_etcd.code(), "bad_parameter");
        assert_eq!(node.get("/v1/kv/a?dry_run=true").await.code(), "bad_parameter");
        assert_eq!(node.get("/v1/kv/a").await.status, 404);
        node
    });
}
