//! Tests for invalid requests: each gets a status, a code and a description, and changes nothing.

use mainstay_tests::{Client, Cluster, Request, Response, base64};
use serde_json::{Value, json};

use crate::PROGRAM;

/// The maximum length of a key in bytes.
const KEY_MAX: usize = 8 * 1024;

/// The maximum length of a value in bytes: 1.5 MiB.
const VALUE_MAX: usize = 1_536 * 1024;

/// An invalid request and the expected response. The description must contain all of `words`.
struct Case {
    name: &'static str,
    request: Request,
    status: u16,
    code: &'static str,
    words: Vec<&'static str>,
}

fn case(name: &'static str, request: Request, status: u16, code: &'static str) -> Case {
    Case { name, request, status, code, words: Vec::new() }
}

impl Case {
    fn mentions(mut self, words: &[&'static str]) -> Self {
        self.words.extend(words);
        self
    }
}

fn put_operation(key: &str) -> Value {
    json!({"put": {"key": base64(key), "value": base64("v")}})
}

fn txn(client: &Client, operations: &[Value]) -> Request {
    client.post("/v1/txn", &json!({ "success": operations }))
}

/// Keys and values.
fn keys(client: &Client) -> Vec<Case> {
    let path = |query: &str| client.request("GET", &format!("/v1/kv/k{query}"));
    let put = |path: &str| client.request("PUT", path).body("v");
    let long = "k".repeat(KEY_MAX + 1);
    vec![
        case("an empty key, written", put("/v1/kv/"), 400, "key_empty"),
        case("an empty key, read", client.request("GET", "/v1/kv/"), 400, "key_empty"),
        case("an empty key, deleted", client.request("DELETE", "/v1/kv/"), 400, "key_empty"),
        case("an oversized key", client.put(&long, "v"), 400, "key_too_large").mentions(&["8192"]),
        case("an oversized key, read", client.get(&long), 400, "key_too_large"),
        case("an oversized value", client.put("k", vec![b'v'; VALUE_MAX + 1]), 413, "too_large")
            .mentions(&["1572864"]),
        case("a body far too large", client.put("k", vec![b'v'; 8 * VALUE_MAX]), 413, "too_large"),
        case("a stray percent", client.request("GET", "/v1/kv/a%zz"), 400, "bad_request")
            .mentions(&["%"]),
        case("half an escape", put("/v1/kv/a%2"), 400, "bad_request"),
        case("an unknown parameter of a write", put("/v1/kv/k?leese=1"), 400, "bad_parameter"),
        case("a key in path and query", put("/v1/kv/k?key_base64=YQ=="), 400, "bad_parameter"),
        case("an unknown parameter", path("?revison=1"), 400, "bad_parameter")
            .mentions(&["revison", "revision"]),
        case("a parameter twice", path("?revision=1&revision=2"), 400, "bad_parameter")
            .mentions(&["revision", "twice"]),
        case("a revision in words", path("?revision=seven"), 400, "bad_parameter")
            .mentions(&["revision"]),
        case("a negative revision", path("?revision=-1"), 400, "bad_parameter")
            .mentions(&["revision"]),
        case("an unknown consistency", path("?consistency=fast"), 400, "bad_parameter")
            .mentions(&["consistency", "linearizable", "stale"]),
        case("a future revision", path("?revision=999999999"), 400, "future_revision")
            .mentions(&["999999999"]),
        case("a compacted revision", path("?revision=1"), 410, "compacted"),
        case("no such key", client.get("nobody"), 404, "not_found"),
        case("a lease that does not exist", put("/v1/kv/k?lease=12345"), 404, "lease_not_found")
            .mentions(&["12345"]),
        case("a lease in words", put("/v1/kv/k?lease=mine"), 400, "bad_parameter")
            .mentions(&["lease"]),
    ]
}

/// Conditions and other headers.
fn headers(client: &Client) -> Vec<Case> {
    let put = |name: &str, value: &str| client.put("k", "new").header(name, value);
    let long = "x".repeat(65);
    vec![
        case("an existing key, created", put("If-None-Match", "*"), 409, "exists"),
        case("another revision", put("If-Match", "\"1\""), 412, "compare_failed"),
        case("a revision without quotes", put("If-Match", "1"), 400, "bad_header")
            .mentions(&["If-Match"]),
        case("an unknown condition", put("Mainstay-If-Version", "1"), 400, "bad_header")
            .mentions(&["mainstay-if-version"]),
        case("a misspelt header", put("Mainstay-Sesion", "1"), 400, "bad_header"),
        case("any revision but one", put("If-None-Match", "\"7\""), 400, "bad_header"),
        case("a timeout in words", put("Mainstay-Timeout-Ms", "soon"), 400, "bad_header"),
        case("a timeout of nothing", put("Mainstay-Timeout-Ms", "0"), 400, "bad_header")
            .mentions(&["Mainstay-Timeout-Ms", "60000"]),
        case("an empty idempotency key", put("Idempotency-Key", ""), 400, "bad_header")
            .mentions(&["Idempotency-Key", "64"]),
        case("a long idempotency key", put("Idempotency-Key", &long), 400, "bad_header")
            .mentions(&["Idempotency-Key", "64"]),
        case("a used idempotency key", put("Idempotency-Key", "used"), 422, "key_reused"),
        case("a session without a number", put("Mainstay-Session", "1"), 400, "bad_header")
            .mentions(&["Mainstay-Session-Number"]),
        case("an unknown session", client.put("k", "new").session("999", 1), 409, "session_ended"),
    ]
}

/// Pages, and routes that do not exist.
fn routes(client: &Client) -> Vec<Case> {
    let get = |path: &str| client.request("GET", path);
    let post = |path: &str| client.request("POST", path);
    vec![
        case("an unknown route", get("/v1/kvs"), 404, "unknown_route").mentions(&["/v1/kvs"]),
        case("an unknown version", get("/v2"), 404, "unknown_route"),
        case("an unknown method", client.request("PATCH", "/v1/kv/k"), 405, "method_not_allowed")
            .mentions(&["PATCH"]),
        case("a method of another route", get("/v1/txn"), 405, "method_not_allowed")
            .mentions(&["GET"]),
        case("a write to the pages", post("/v1/kv"), 405, "method_not_allowed"),
        case("a write to the detector", post("/v1/failure-detector"), 405, "method_not_allowed"),
        case("a page of nothing", get("/v1/kv?prefix=a&limit=0"), 400, "bad_parameter")
            .mentions(&["limit", "10000"]),
        case("a page of everything", get("/v1/kv?prefix=a&limit=10001"), 400, "bad_parameter")
            .mentions(&["limit", "10000"]),
        case("a broken cursor", get("/v1/kv?prefix=a&cursor=abc"), 400, "bad_parameter")
            .mentions(&["cursor"]),
        case("a cursor of zeros", get("/v1/kv?cursor=AAAA"), 400, "bad_parameter"),
        case("a broken flag", get("/v1/kv?prefix=a&keys_only=maybe"), 400, "bad_parameter")
            .mentions(&["keys_only"]),
        case("broken base64", get("/v1/kv?prefix_base64=!!!"), 400, "bad_parameter")
            .mentions(&["prefix_base64", "base64"]),
        case("a page of the future", get("/v1/kv?revision=999999999"), 400, "future_revision"),
        case("a page of the past", get("/v1/kv?revision=1"), 410, "compacted"),
        case("too many elections", get("/v1/failure-detector?limit=1001"), 400, "bad_parameter")
            .mentions(&["limit", "1000"]),
        case("a watch of nothing", get("/v1/watch"), 400, "bad_parameter"),
        case("a watch of an empty key", get("/v1/watch?key="), 400, "key_empty"),
        case("a watch of two ranges", get("/v1/watch?key=a&prefix=a"), 400, "bad_parameter"),
        case("a watch with a wrong filter", get("/v1/watch?key=k&filter=no"), 400, "bad_parameter")
            .mentions(&["filter", "no_put"]),
        case("a watch in a hurry", get("/v1/watch?key=k&progress_ms=1"), 400, "bad_parameter")
            .mentions(&["progress_ms", "100"]),
        case("a watch from a word", get("/v1/watch?key=k&from_revision=x"), 400, "bad_parameter")
            .mentions(&["from_revision"]),
    ]
}

/// JSON bodies: transactions and compaction.
fn documents(client: &Client) -> Vec<Case> {
    let post = |path: &str, text: &str| client.request("POST", path).body(text);
    let many: Vec<_> = (0..129).map(|number| put_operation(&format!("many/{number}"))).collect();
    let long = "k".repeat(KEY_MAX + 1);
    let reads = vec![json!({"range": {"key": base64("k")}}); 129];
    let value = base64("v".repeat(VALUE_MAX + 1));
    let nested = |inside: Value| json!({"txn": {"success": [inside]}});
    vec![
        case("malformed JSON", post("/v1/txn", "{\n  \"success\": [}"), 400, "malformed_json")
            .mentions(&["line 2", "column"]),
        case("half a document", post("/v1/txn", "{\"success\": ["), 400, "malformed_json")
            .mentions(&["line 1"]),
        case("an unknown field", post("/v1/txn", "{\"sucess\": []}"), 400, "malformed_json")
            .mentions(&["sucess"]),
        case(
            "a list for a number",
            post("/v1/compact", "{\"revision\": [7]}"),
            400,
            "malformed_json",
        ),
        case("compaction without a revision", post("/v1/compact", "{}"), 400, "malformed_json"),
        case("129 reads", txn(client, &reads), 400, "too_many_operations"),
        case("129 operations", txn(client, &many), 400, "too_many_operations").mentions(&["128"]),
        case(
            "the same key twice",
            txn(client, &[put_operation("twice"), put_operation("twice")]),
            400,
            "duplicate_key",
        ),
        case(
            "the same key twice, once nested",
            txn(client, &[put_operation("twice"), nested(put_operation("twice"))]),
            400,
            "duplicate_key",
        ),
        case("an empty key in a transaction", txn(client, &[put_operation("")]), 400, "key_empty"),
        case(
            "an oversized key in a transaction",
            txn(client, &[put_operation(&long)]),
            400,
            "key_too_large",
        ),
        case(
            "an oversized value in a transaction",
            txn(client, &[json!({"put": {"key": base64("k"), "value": value}})]),
            413,
            "too_large",
        ),
        case(
            "a transaction with a lease that does not exist",
            txn(
                client,
                &[
                    put_operation("beside"),
                    json!({"put": {"key": base64("k"), "value": "", "lease": "12345"}}),
                ],
            ),
            404,
            "lease_not_found",
        ),
        case(
            "compaction of the future",
            client.post("/v1/compact", &json!({"revision": "999999999"})),
            400,
            "future_revision",
        ),
        case(
            "compaction of what is compacted",
            client.post("/v1/compact", &json!({"revision": "1"})),
            410,
            "compacted",
        ),
    ]
}

/// Leases and sessions.
fn leases(client: &Client) -> Vec<Case> {
    let get = |path: &str| client.request("GET", path);
    let grant = |document: Value| client.post("/v1/leases", &document);
    vec![
        case("a lease without a time", grant(json!({})), 400, "malformed_json"),
        case("a negative time", grant(json!({"ttl_ms": -1})), 400, "malformed_json"),
        case(
            "a time just too long",
            grant(json!({"ttl_ms": 9_000_000_000_001_u64})),
            400,
            "lease_ttl_too_large",
        ),
        case("a lease in words, read", get("/v1/leases/x"), 400, "bad_request"),
        case("a lease that does not exist, read", get("/v1/leases/12345"), 404, "lease_not_found"),
        case(
            "a lease that does not exist, kept alive",
            client.request("POST", "/v1/leases/12345/keep-alive"),
            404,
            "lease_not_found",
        ),
        case(
            "a lease that does not exist, revoked",
            client.request("DELETE", "/v1/leases/12345"),
            404,
            "lease_not_found",
        ),
        case(
            "a lease for ever",
            grant(json!({"ttl_ms": u64::MAX / 2})),
            400,
            "lease_ttl_too_large",
        ),
        case(
            "a list for a session",
            client.post("/v1/sessions", &json!([1])),
            400,
            "malformed_json",
        ),
    ]
}

/// The replicated settings.
fn settings(client: &Client) -> Vec<Case> {
    let set = |text: &str| client.request("PUT", "/v1/cluster/settings").body(text);
    vec![
        case("a format by hand", set(r#"{"format":"2"}"#), 400, "malformed_json"),
        case(
            "a warning above the quota",
            set(r#"{"quota_warning_percent":101}"#),
            400,
            "bad_setting",
        ),
        case("a tiny quota", set(r#"{"quota_bytes":8}"#), 400, "bad_setting"),
    ]
}

/// Leadership transfers in a cluster of one node.
fn transfers(client: &Client) -> Vec<Case> {
    let transfer = |text: &str| client.request("POST", "/v1/cluster/leader").body(text);
    vec![
        case("a misspelt target", transfer(r#"{"too":"n1"}"#), 400, "malformed_json"),
        case("a list for the target", transfer(r#"{"to":["n1"]}"#), 400, "malformed_json"),
        case("a list for the document", transfer(r#"["n1"]"#), 400, "malformed_json"),
        case("a name for the document", transfer("n1"), 400, "malformed_json"),
        case(
            "a target in the query",
            client.request("POST", "/v1/cluster/leader?to=n1"),
            400,
            "bad_parameter",
        ),
        case(
            "a transfer by PUT",
            client.request("PUT", "/v1/cluster/leader"),
            405,
            "method_not_allowed",
        ),
        case(
            "a leader that is none of the members",
            client.post("/v1/cluster/leader", &json!({"to": "nobody"})),
            404,
            "unknown_member",
        )
        .mentions(&["nobody", "n1", "the leader stays"]),
        case(
            "another leader where there is nobody else",
            client.request("POST", "/v1/cluster/leader"),
            409,
            "no_candidate",
        )
        .mentions(&["the leader stays"]),
        case(
            "a leader by two names",
            client.post("/v1/cluster/leader", &json!({"to": ["n1", "n2"]})),
            400,
            "malformed_json",
        )
        .mentions(&["name", "id"]),
        case(
            "a change of leader with an idempotency key",
            client.request("POST", "/v1/cluster/leader").key("once"),
            400,
            "bad_header",
        )
        .mentions(&["Idempotency-Key"]),
    ]
}

/// Whether a problem has a type and a title, and a time to wait either in header and body or in
/// neither.
fn is_complete(response: &Response) -> bool {
    let document = response.json();
    let has_retry_header = !response.header("Retry-After").is_empty();
    document["type"].is_string()
        && document["title"].is_string()
        && document["retry_after_ms"].is_number() == has_retry_header
}

/// All pairs and the revision, as text.
async fn everything(client: &Client) -> String {
    let response = client.request("GET", "/v1/kv?prefix=").response().await;
    response.expect_status(200).text()
}

#[tokio::test]
async fn a_bad_request_gets_a_status_a_code_a_sentence_and_changes_nothing() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client();
    for value in ["1", "2", "3"] {
        client.put("k", value).response().await.expect_status(200);
    }
    let used = client.put("other", "1").key("used").response().await;
    let compact = json!({"revision": used.expect_status(200).revision().to_string()});
    client.post("/v1/compact", &compact).response().await.expect_status(200);
    let before = everything(client).await;

    let mut wrong = Vec::new();
    let tables = [keys, headers, routes, documents, leases, settings, transfers];
    for case in tables.into_iter().flat_map(|table| table(client)) {
        let response = match case.request.send().await {
            Ok(response) => response,
            Err(error) => {
                wrong.push(format!("{}: {error}", case.name));
                continue;
            }
        };
        let Some(problem) = response.problem() else {
            wrong.push(format!("{}: {} {}", case.name, response.status, response.text()));
            continue;
        };
        let is_right = response.status == case.status
            && problem.status == u64::from(case.status)
            && problem.code == case.code
            && problem.took_effect == "no"
            && !problem.detail.is_empty()
            && is_complete(&response)
            && case.words.iter().all(|word| problem.detail.contains(word))
            && (case.status != 405 || !response.header("Allow").is_empty());
        if !is_right {
            let wanted = format!("{} {} {:?}", case.status, case.code, case.words);
            wrong.push(format!(
                "{}: wanted {wanted}, got {} {problem:?}",
                case.name, response.status
            ));
        }
        let after = everything(client).await;
        assert_eq!(after, before, "{} changed something", case.name);
    }
    assert!(wrong.is_empty(), "{} cases are wrong:\n{}", wrong.len(), wrong.join("\n"));
}

#[tokio::test]
#[ignore = "second tier"]
async fn requests_just_within_the_limits_are_accepted() {
    let cluster = Cluster::three(PROGRAM).await;
    let client = cluster[0].client();
    let key = "k".repeat(KEY_MAX);
    client.put(&key, "v").response().await.expect_status(200);
    client.put("large", vec![b'v'; VALUE_MAX]).response().await.expect_status(200);
    for other in cluster.clients() {
        assert_eq!(other.get(&key).response().await.expect_status(200).text(), "v");
        let read = other.get("large").response().await;
        assert_eq!(read.expect_status(200).body.len(), VALUE_MAX);
    }
    let many: Vec<_> = (0..128).map(|number| put_operation(&format!("many/{number}"))).collect();
    let response = txn(client, &many).response().await;
    assert_eq!(response.expect_status(200).json()["succeeded"], true);
    assert_eq!(client.pairs("many/").await.len(), 128);
}
