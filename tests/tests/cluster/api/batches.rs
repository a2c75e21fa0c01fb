//! `POST /v1/batch`: independent operations, each with its own result.

use std::collections::BTreeSet;

use mainstay_tests::{Client, Cluster, base64};
use serde_json::{Value, json};

use crate::PROGRAM;

/// The results of a batch that is accepted.
async fn run(client: &Client, query: &str, operations: Value) -> Vec<Value> {
    let request = client.post(&format!("/v1/batch{query}"), &json!({"operations": operations}));
    let done = request.timeout_ms(60_000).response().await.expect_status(200).json();
    let results = done["results"].as_array().expect("a list").clone();
    assert_eq!(done["failed"], results.iter().filter(|it| it["error"].is_object()).count());
    assert!(results.iter().enumerate().all(|(index, it)| it["index"] == index), "{done}");
    results
}

fn codes(results: &[Value]) -> Vec<&str> {
    results.iter().map(|result| result["error"]["code"].as_str().unwrap_or("ok")).collect()
}

fn put(key: &str) -> Value {
    json!({"put": {"key_text": key, "value_text": "new"}})
}

#[tokio::test]
async fn every_kind_of_operation_gets_its_own_result_and_revision() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client();
    for key in ["read", "deleted"] {
        client.put(key, "old").response().await.expect_status(200);
    }
    let lease = client.grant_lease(600_000).await;
    let operations = json!([
        {"get": {"key_text": "read"}},
        {"get": {"key": base64("missing")}, "consistency": "stale"},
        {"get": {"key_text": "read", "value_bytes_max": 2}},
        {"put": {"key_text": "written", "value": base64("new"), "lease": lease}},
        {"delete": {"key_text": "deleted"}},
        {"txn": {"success": [put("in a transaction")]}},
        {"keep_alive": {"id": lease}},
    ]);
    let results = run(client, "?text", operations).await;
    assert_eq!(results[0]["get"]["pair"]["value_text"], "old");
    assert_eq!((&results[1]["get"], &results[1]["stale"]), (&json!({"pair": null}), &json!(true)));
    assert_eq!(
        (&results[2]["get"]["value_omitted"], &results[2]["get"]["pair"]["value_text"]),
        (&json!(true), &json!(""))
    );
    assert_eq!(
        (&results[3]["put"]["created"], &results[4]["delete"]["deleted"]),
        (&json!(true), &json!("1"))
    );
    assert_eq!(
        (&results[5]["txn"]["succeeded"], &results[6]["keep_alive"]["ttl_ms"]),
        (&json!(true), &json!(600_000))
    );
    let revisions: BTreeSet<_> =
        results[3..6].iter().filter_map(|it| it["revision"].as_str()).collect();
    assert_eq!(revisions.len(), 3);
    assert_eq!(client.get("written").response().await.header("mainstay-lease"), lease);
}

#[tokio::test]
async fn an_operation_that_is_invalid_or_whose_condition_fails_does_not_affect_the_others() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client();
    client.put("app/k", "old").response().await.expect_status(200);
    client.put("keys", "old").response().await.expect_status(200);
    let cases = [
        (put("first"), "ok"),
        (json!({}), "bad_request"),
        (json!({"get": {"key_text": "a"}, "delete": {"key_text": "keys"}}), "bad_request"),
        (json!({"put": {"key_text": "keys"}}), "bad_request"),
        (put(""), "key_empty"),
        (json!({"put": {"key_text": "keys", "value": "", "if_absent": true}}), "exists"),
        (json!({"delete": {"key_text": "keys", "if_mod_revision": 99}}), "compare_failed"),
        (json!({"delete": {"key_text": "keys"}, "if_lock": "jobs; token=2"}), "lock_not_held"),
        (json!({"delete": {"key_text": "keys"}, "if_lock": ""}), "bad_request"),
        (json!({"delete": {"key_text": "keys"}, "session": 1}), "bad_request"),
        (json!({"delete": {"key": "keys"}}), "bad_request"),
        (json!({"txn": {"success": [{"delete": {"prefix": ""}}]}}), "bad_request"),
        (json!({"txn": {"success": [{"delete": {"prefix": "app/"}}]}}), "bad_request"),
        (json!({"txn": {"success": vec![put("x"); 129]}}), "too_many_operations"),
        (json!({"keep_alive": {"id": 7}}), "lease_not_found"),
        (put("last"), "ok"),
    ];
    let (operations, wanted): (Vec<_>, Vec<_>) = cases.into_iter().unzip();
    assert_eq!(codes(&run(client, "", operations.into()).await), wanted);
    let keys: Vec<_> = client.pairs("").await.iter().map(|pair| pair["key"].clone()).collect();
    assert_eq!(keys, ["app/k", "first", "harness/serves", "keys", "last"].map(base64));
}

#[tokio::test]
async fn a_malformed_or_oversized_batch_and_a_dry_run_have_no_effect() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client();
    let batch =
        |second: Value| client.post("/v1/batch", &json!({"operations": [put("a"), second]}));
    let large = json!({"put": {"key_text": "b", "value_text": "v".repeat(4 << 20)}});
    for (request, status, code) in [
        (
            batch(json!({"put": {"key_text": "b", "value": "", "if_absnet": true}})),
            400,
            "malformed_json",
        ),
        (batch(json!({"txn": {"sucess": []}})), 400, "malformed_json"),
        (batch(large), 413, "too_large"),
        (
            batch(json!({"delete": {"key_text": "b"}, "idempotency_key": null})),
            400,
            "malformed_json",
        ),
        (batch(put("b")).header("cache-control", "stale-if-error=9"), 400, "bad_header"),
        (client.post("/v1/batch?stream&dry_run", &json!({"operations": []})), 400, "bad_parameter"),
        (batch(put("b")).key("for the whole batch"), 400, "bad_header"),
        (client.post("/v1/batch", &json!({})), 400, "malformed_json"),
        (
            client.post("/v1/batch", &json!({"operations": vec![put("a"); 1_001]})),
            400,
            "too_many_operations",
        ),
    ] {
        request.response().await.expect_problem(status, code);
    }
    let dry_run = json!({"operations": [put("a")], "dry_run": true});
    assert_eq!(client.post("/v1/batch", &dry_run).response().await.json()["dry_run"], true);
    assert_eq!(client.get("a").status().await, 404);
    assert_eq!(run(client, "", json!([])).await, Vec::<Value>::new());
}

#[tokio::test]
async fn a_retry_takes_effect_once_whether_it_comes_in_a_batch_or_alone() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client();
    let opened = client.request("POST", "/v1/sessions").response().await.json();
    let session = opened["session"].as_str().expect("an id");
    let write = |key| json!({"key_text": key, "value_text": "new", "if_absent": key == "b"});
    let operations = json!([
        {"put": write("a"), "session": session, "session_number": 2},
        {"put": write("b"), "session": session, "session_number": 1},
        {"put": write("c"), "idempotency_key": "third"},
    ]);
    let first = run(client, "", operations.clone()).await;
    assert_eq!(codes(&first), ["ok"; 3]);
    for (first, again) in first.iter().zip(run(client, "", operations).await) {
        assert_eq!((&again["revision"], &again["repeated"]), (&first["revision"], &json!(true)));
    }
    let conditional = client.put("b", "new").header("if-none-match", "*").session(session, 1);
    for alone in [conditional, client.put("c", "new").key("third")] {
        assert_eq!(alone.response().await.expect_status(200).header("mainstay-repeated"), "true");
    }
    assert!(client.pairs("").await.iter().all(|pair| pair["version"] == "1"));
}

#[tokio::test]
#[ignore = "second tier"]
async fn results_beyond_the_size_of_a_response_fail_alone_and_fit_into_a_stream() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client();
    client.put("large", vec![b'v'; 1_000_000]).response().await.expect_status(200);
    let gets = json!(vec![json!({"get": {"key_text": "large"}}); 40]);
    let results = run(client, "", gets.clone()).await;
    assert_eq!(codes(&results).iter().filter(|code| **code == "answer_too_large").count(), 7);
    let stream =
        client.post("/v1/batch?stream=true", &json!({"operations": gets})).timeout_ms(60_000);
    let lines = stream.response().await.text();
    let has_value =
        |line: &&str| line.len() > 1_300_000 && serde_json::from_str::<Value>(line).is_ok();
    assert_eq!(lines.lines().filter(has_value).count(), 40);
}
