//! The wording of refusals, and input that an ordinary HTTP client cannot send.
//!
//! The table of invalid requests is in `tests/tests/cluster/api/invalid_requests.rs`.

use mainstay_world::{History, Net, RealNet};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::harness::with_node;

#[test]
fn malformed_json_is_reported_with_its_position() {
    with_node(async |node| {
        let response = node.post("/v1/txn", "{\n  \"success\": [{\"putt\": {}}]\n}").await;
        let detail = response.json()["detail"].as_str().expect("is text").to_owned();
        assert!(detail.contains("line 2, column 21: unknown variant `putt`"), "{detail}");
        node
    });
}

#[test]
fn a_refusal_names_the_limit_the_setting_or_the_key() {
    with_node(async |node| {
        let twice =
            r#"{"success":[{"put":{"key":"YQ==","value":""}},{"delete":{"prefix":"YQ=="}}]}"#;
        for (response, says) in [
            (node.put("/v1/kv/a", vec![0; 1_572_865]).await, "1572864"),
            (node.put("/v1/kv/a", vec![0; 1_572_865]).await, "value_bytes_max"),
            (node.put("/v1/cluster/settings", r#"{"quota_bytes":"8"}"#).await, "at least 16777216"),
            (node.post("/v1/txn", twice).await, "the key \"a\" twice"),
        ] {
            let detail = response.json()["detail"].as_str().expect("is text").to_owned();
            assert!(detail.contains(says), "{detail}");
        }
        node
    });
}

#[test]
fn a_compacted_revision_is_refused_with_the_lowest_readable_one() {
    with_node(async |node| {
        for value in ["1", "2", "3"] {
            node.put("/v1/kv/a", value).await;
        }
        let compacted = node.post("/v1/compact", r#"{"revision":"4"}"#).await;
        assert_eq!(compacted.json_line(), r#"{"revision":"4","compact_revision":"4"}"#);
        let gone = node.get("/v1/kv/a?revision=2").await;
        assert_eq!((gone.status.as_u16(), gone.code().as_str()), (410, "compacted"));
        assert_eq!(gone.json()["compact_revision"], "4");
        let again = node.post("/v1/compact", r#"{"revision":"3"}"#).await;
        assert_eq!(again.code(), "compacted");
        let detail = again.json()["detail"].as_str().expect("is text").to_owned();
        assert_eq!(detail, "everything below revision 4 is compacted already; nothing was done");
        node
    });
}

#[test]
fn input_that_is_not_http_gets_an_error_and_does_no_harm() {
    with_node(async |node| {
        let long = format!("GET /v1/kv/a HTTP/1.1\r\nx: {}\r\n\r\n", "x".repeat(64 * 1024));
        let many = format!("GET /v1/kv/a HTTP/1.1\r\n{}\r\n", "x: 1\r\n".repeat(200));
        for (garbage, status) in [
            (&b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"[..], "400"),
            (b"GET\r\n\r\n", "400"),
            (b"GET /v1/kv/a b HTTP/1.1\r\n\r\n", "400"),
            (b"\0\0\0\0\0\0\0\0\r\n\r\n", "400"),
            (b"PUT /v1/kv/a HTTP/1.1\r\ntransfer-encoding: gzip\r\n\r\nx", "400"),
            (b"GET /v1/kv/a HTTP/1.1\r\ncontent-length: 1\r\ncontent-length: 2\r\n\r\nxx", "400"),
            (many.as_bytes(), "431"),
            (long.as_bytes(), "431"),
        ] {
            let response = String::from_utf8(response_to(&node.address, garbage).await);
            let response = response.expect("a response is text");
            assert!(
                response.starts_with(&format!("HTTP/1.1 {status}")),
                "{garbage:?}: {response:?}"
            );
        }
        assert_eq!(node.get("/health/live").await.status, 200);
        node
    });
}

/// Sends `bytes`, and returns everything received until the node closes the connection.
async fn response_to(address: &str, bytes: &[u8]) -> Vec<u8> {
    let mut stream = RealNet.connect(address).await.expect("connects");
    // The node may refuse it before all of it is written.
    let _written = stream.write_all(bytes).await;
    let mut response = Vec::new();
    let _broken = stream.read_to_end(&mut response).await;
    response
}

#[test]
fn a_response_does_not_wait_for_the_rest_of_the_next_request() {
    with_node(async |node| {
        let mut stream = RealNet.connect(&node.address).await.expect("connects");
        let one_and_a_half = b"GET /livez HTTP/1.1\r\nhost: node\r\n\r\nGET /livez HT";
        stream.write_all(one_and_a_half).await.expect("writes");
        let mut response = [0; 12];
        stream.read_exact(&mut response).await.expect("gets a response");
        assert_eq!(&response, b"HTTP/1.1 200");
        node
    });
}

#[test]
fn a_duplicate_header_is_refused() {
    with_node(async |node| {
        for (name, one, other) in [
            ("if-match", "\"1\"", "\"2\""),
            ("if-none-match", "*", "*"),
            ("idempotency-key", "a", "b"),
            ("mainstay-timeout-ms", "1000", "2000"),
        ] {
            let response = node.send("PUT", "/v1/kv/a", &[(name, one), (name, other)], "x").await;
            assert_eq!(
                (response.status.as_u16(), response.code().as_str()),
                (400, "bad_header"),
                "{name}"
            );
            let detail = response.json()["detail"].as_str().expect("is text").to_owned();
            assert!(detail.contains("is given twice"), "{detail}");
        }
        assert_eq!(node.get("/v1/kv/a").await.status, 404);
        node
    });
}

#[test]
fn an_invalid_document_is_reported_in_the_terms_of_the_api() {
    with_node(async |node| {
        let one_of = "expected an object with one of put, delete, range, txn";
        for (path, body, says) in [
            ("/v1/txn", "null", "expected an object"),
            ("/v1/txn", r#"{"success":[{}]}"#, one_of),
            (
                "/v1/txn",
                r#"{"success":[{"range":{"key":"YQ=="},"delete":{"key":"YQ=="}}]}"#,
                one_of,
            ),
            ("/v1/txn", r#"{"success":["put"]}"#, one_of),
            ("/v1/txn", r#"{"success":[{"put":7}]}"#, "expected an object"),
            ("/v1/leases", r#"{"ttl_ms":"10000"}"#, "expected a whole number that is not negative"),
            ("/v1/leases", r#"{"ttl_ms":-1}"#, "expected a whole number that is not negative"),
        ] {
            let response = node.post(path, body).await;
            assert_eq!(response.code(), "malformed_json", "{body}");
            let detail = response.json()["detail"].as_str().expect("is text").to_owned();
            assert!(detail.contains(says), "{body}: {detail}");
            for inner in ["struct", "enum", "u64", "Form"] {
                assert!(!detail.contains(inner), "{body}: {detail}");
            }
        }
        node
    });
}

#[test]
fn refused_writes_are_kept_in_the_history() {
    with_node(async |node| {
        node.put("/v1/kv/a?lease=77", "a secret value").await;
        let records = node.history.newest("refused", 10);
        assert_eq!(records.len(), 1);
        let text = String::from_utf8_lossy(&records[0].bytes);
        assert!(text.contains("put") && text.contains("there is no lease 77"), "{text}");
        assert!(!text.contains("secret"), "{text}");
        node
    });
}
