//! No route ignores input that is in the wrong place, and keys can be written as plain text.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

use crate::{
    harness::{Node, TestResponse, with_node},
    routes::Operation,
};

fn detail(response: &TestResponse) -> String {
    response.json()["detail"].as_str().unwrap_or_default().to_owned()
}

/// The status, the code of an error, and whether the response is marked as a dry run.
fn outcome(response: &TestResponse) -> (u16, Value, bool) {
    let is_dry_run = response.header("mainstay-dry-run") == "true";
    (response.status.as_u16(), response.json()["code"].take(), is_dry_run)
}

async fn keys(node: &Node) -> Vec<Value> {
    let pairs = node.get("/v1/kv?text").await.json()["pairs"].take();
    pairs.as_array().expect("is a list").iter().map(|pair| pair["key_text"].clone()).collect()
}

#[test]
fn on_every_route_a_parameter_in_the_body_is_honoured_or_rejected_with_its_spelling() {
    with_node(async |node| {
        let mut checked = 0;
        for operation in Operation::all().iter().filter(|it| !it.is_probe() && !it.stores_body) {
            let (id, method, path) = (&operation.id, &operation.method, operation.path());
            for name in &operation.query {
                let is_switch = ["dry_run", "force"].contains(&name.as_str());
                let also = if name == "force" { "dry_run" } else { "" };
                for body in [format!("{name}=true"), json!({name: true}).to_string()] {
                    let in_body =
                        node.send(method, &format!("{path}?{also}"), &[], body.clone()).await;
                    if is_switch {
                        let rest = if body.starts_with('{') { "{}" } else { "" };
                        let in_query =
                            node.send(method, &format!("{path}?{name}&{also}"), &[], rest).await;
                        assert_eq!(outcome(&in_body), outcome(&in_query), "{id} {body}");
                        assert_eq!(in_body.json()["dry_run"], true, "{id} {body}");
                    } else {
                        assert_eq!(in_body.code(), "bad_parameter", "{id} {body}");
                        assert!(detail(&in_body).contains(&format!("?{name}=")), "{id} {body}");
                    }
                    checked += 1;
                }
            }
        }
        assert!(checked > 200, "{checked} requests were checked");
        node
    });
}

#[test]
fn a_dry_run_in_the_body_of_a_deletion_deletes_nothing_and_neither_does_any_other_content() {
    with_node(async |node| {
        node.post("/v1/leases", r#"{"id": 7, "ttl_ms": 600000}"#).await;
        node.put("/v1/kv/a?lease=7", "dry_run=true").await;
        let token = node.put("/v1/locks/l?lease=7", "").await.json()["token"].take();
        let release = format!("/v1/locks/l?token={}", token.as_str().expect("is text"));
        let before = keys(&node).await;
        let large = format!("dry_run=true&padding={}", "x".repeat(100_000));
        for path in ["/v1/kv/a", "/v1/kv?prefix=a", "/v1/leases/7", &release] {
            for body in
                ["dry_run=true", "{'dry_run': true}", "If-Match=1&dry-run", "dry_rn=1", &large]
            {
                let response = node.send("DELETE", path, &[], body.to_owned()).await;
                let wanted = if body == large { 413 } else { 400 };
                assert!(response.status == wanted || response.json()["dry_run"] == true, "{path}");
            }
            for body in [r#"{"mod_revision": 1}"#, r#"{"preview": true}"#, "prevValue=x", "now!"] {
                assert_eq!(node.send("DELETE", path, &[], body).await.code(), "malformed_json");
            }
            let in_header = node.send("DELETE", path, &[("Dry-Run", "true")], "").await;
            assert_eq!(in_header.code(), "bad_header", "{path}");
        }
        let narrowed = node.send("DELETE", "/v1/kv?prefix=a", &[], r#"{"exclude": "a"}"#).await;
        assert_eq!(narrowed.code(), "malformed_json");
        let deletion = json!({"success": [{"delete": {"key_text": "a"}}], "dry_run": true});
        let padded = format!("{}{deletion}", " ".repeat(100_000));
        assert_eq!(node.post("/v1/txn", padded).await.json()["dry_run"], true);
        assert_eq!((keys(&node).await, before.len()), (before, 2));
        assert_eq!(node.get("/v1/kv/a").await.body, "dry_run=true", "a value is never a parameter");

        let misplaced = node.send("DELETE", "/v1/kv/a", &[], r#"{"if_match": "1"}"#).await;
        assert!(detail(&misplaced).contains("-H 'If-Match: VALUE'"), "{}", detail(&misplaced));
        let deleted = node.send("DELETE", "/v1/kv/a", &[], "{}").await;
        assert_eq!(deleted.json()["deleted"], "1");
        node
    });
}

#[test]
fn a_field_in_the_query_in_a_form_or_in_both_spellings_is_rejected_with_the_right_one() {
    with_node(async |node| {
        let put = |fields: &str| format!(r#"{{"success": [{{"put": {{{fields}}}}}]}}"#);
        let compare = r#""key_text": "a", "target": "value", "relation": "equal""#;
        for (path, body, says) in [
            ("/v1/leases?ttl_ms=5000", String::new(), r#"-d '{"ttl_ms": VALUE}'"#),
            ("/v1/leases", "ttl_ms=5000".into(), r#"-d '{"ttl_ms": VALUE}'"#),
            ("/v1/restore-keys?prefixes=app/", String::new(), r#"{"prefixes_text": "#),
            ("/v1/restore-keys", r#"{"prefixes": ["jobs/"]}"#.into(), "add _text"),
            ("/v1/restore-keys", r#"{"time": "1m ago"}"#.into(), "/v1/backup/restore-keys"),
            (
                "/v1/restore-keys",
                r#"{"prefixes": ["YQ=="], "prefixes_text": ["a"], "revision": 1}"#.into(),
                r#"or "prefixes_text" as plain text, not both"#,
            ),
            ("/v1/txn", r#"{"success": [{"delete": {"prefix_text": ""}}]}"#.into(), "all keys"),
            ("/v1/txn", String::new(), "the body is empty"),
            ("/v1/txn", put(r#""key": "YQ==", "key_text": "a", "value": """#), r#""key_text""#),
            (
                "/v1/txn",
                put(r#""key_text": "a", "value": "", "value_text": """#),
                r#""value_text""#,
            ),
            (
                "/v1/txn",
                format!(r#"{{"compares": [{{{compare}, "operand": "", "operand_text": ""}}]}}"#),
                r#""operand_text""#,
            ),
            (
                "/v1/auth/roles/r/permissions",
                r#"{"keys": {"prefix": "YQ==", "prefix_text": "a"}, "access": "read"}"#.into(),
                r#""prefix_text""#,
            ),
            (
                "/v1/cluster/import",
                r#"{"forget": {"keys": [], "keys_text": []}}"#.into(),
                "keys_text",
            ),
        ] {
            let response = node.post(path, body).await;
            assert!(
                response.status == 400 && detail(&response).contains(says),
                "{}",
                detail(&response)
            );
        }
        assert_eq!(node.get("/v1/kv").await.json()["revision"], "1");
        node
    });
}

#[test]
fn plain_text_in_a_field_for_base64_is_rejected_or_shown_as_it_was_understood() {
    with_node(async |node| {
        let revision = node.put("/v1/kv/other", "1").await.json()["revision"].take();
        node.put("/v1/kv/app/new", "1").await;
        let mistaken = json!({"prefixes": [""], "exclude": ["app/"], "revision": revision});
        let refused = node.post("/v1/restore-keys?force", mistaken.to_string()).await;
        assert!(detail(&refused).contains(r#""exclude_text": ["app/"]"#), "{}", detail(&refused));
        let meant = json!({"prefixes_text": [""], "exclude_text": ["app/"], "revision": revision});
        let restored = node.post("/v1/restore-keys?force", meant.to_string()).await.json();
        let understood = "restore all keys to revision 2, but not the keys with the prefix 'app/'";
        assert_eq!(
            (&restored["understood"], &restored["warning"]),
            (&understood.into(), &Value::Null)
        );

        node.put("/v1/auth/roles/r", "").await;
        let grant = r#"{"keys": {"prefix": "new/"}, "access": "read"}"#;
        for response in [
            node.post("/v1/auth/roles/r/permissions", grant).await,
            node.post("/v1/txn", r#"{"success": [{"delete": {"prefix": "new/"}}]}"#).await,
        ] {
            let understood = response.json()["understood"].take();
            assert!(
                understood.as_str().is_some_and(|it| it.ends_with(r"prefix '\x9d\xec?'")),
                "{understood}"
            );
            assert!(response.json()["warning"].is_string());
        }
        assert_eq!(keys(&node).await, ["app/new", "other"]);
        let put = r#"{"success": [{"put": {"key": "app/size", "value": "blue"}}]}"#;
        assert!(node.post("/v1/txn", put).await.json()["warning"].is_string());
        node
    });
}

#[test]
fn keys_and_values_are_written_and_read_as_text() {
    with_node(async |node| {
        node.put("/v1/kv/bytes", &b"\xff"[..]).await;
        node.put("/v1/kv/a", "grün").await;
        let txn = json!({
            "compares": [{"key_text": "a", "target": "value", "relation": "equal", "operand_text": "grün"}],
            "success": [
                {"put": {"key_text": "b", "value_text": "2"}},
                {"range": {"key_text": "b", "range_end_text": "c"}},
            ],
        });
        let response = node.post("/v1/txn?text=true", txn.to_string()).await;
        assert!(response.body.ends_with(b"}\n"));
        let pairs = &response.json()["operations"][1]["range"]["pairs"];
        assert_eq!([&pairs[0]["key_text"], &pairs[0]["value_text"]], ["b", "2"]);
        assert_eq!([&pairs[1]["key_text"], &pairs[1]["value"]], ["bytes", "/w=="]);

        node.put("/v1/locks/l?ttl_ms=60000", "holder").await;
        let held = node.put("/v1/locks/l?ttl_ms=60000&text", "").await.json();
        assert_eq!([&held["name_text"], &held["holders"][0]["value_text"]], ["l", "holder"]);
        node
    });
}

#[test]
fn a_deletion_by_prefix_needs_a_prefix_or_force() {
    with_node(async |node| {
        for key in ["a/1", "a/2", "b"] {
            node.put(&format!("/v1/kv/{key}"), "1").await;
        }
        for path in ["/v1/kv", "/v1/kv?prefix=", "/v1/kv/?prefix_base64="] {
            assert_eq!(node.delete(path).await.code(), "bad_parameter", "{path}");
        }
        assert_eq!(node.delete("/v1/kv?prefix=a/").await.json()["deleted"], "2");
        assert_eq!(keys(&node).await, ["b"]);
        assert_eq!(
            node.delete("/v1/kv?prefix=&force").await.json()["understood"],
            "delete all keys"
        );
        node
    });
}

#[test]
fn a_password_in_a_url_reaches_neither_the_response_nor_the_list_of_refusals() {
    with_node(async |node| {
        let witness = r#"{"endpoints": ["http://sites:secret@127.0.0.1:1"]}"#;
        let member = r#"{"peer_address": "sites:secret@127.0.0.1:1"}"#;
        let mut seen = node.post("/v1/dr/pair/witness", witness).await.body.to_vec();
        seen.extend(node.post("/v1/cluster/members", member).await.body);
        seen.extend(node.get("/v1/refusals").await.body);
        let seen = String::from_utf8(seen).expect("is text");
        assert!(seen.contains("***@127.0.0.1:1") && !seen.contains("secret"), "{seen}");
        node
    });
}

/// Requests that name the key `lock`, the prefix `app/` or the lock `jobs` in base64, with `END` after it.
const IN_BASE64: [(&str, &str, &str); 15] = [
    ("GET", "/v1/kv/?key_base64=lockEND", ""),
    ("GET", "/v1/kv?prefix_base64=app/END", ""),
    ("GET", "/v1/key-use?key_base64=lockEND", ""),
    ("GET", "/v1/watch?prefix_base64=app/END&initial&once", ""),
    ("GET", "/v1/locks?prefix_base64=jobsEND", ""),
    ("DELETE", "/v1/kv?prefix_base64=app/END", ""),
    ("POST", "/v1/txn", r#"{"success": [{"range": {"prefix": "app/END"}}]}"#),
    ("POST", "/v1/txn", r#"{"failure": [{"txn": {"success": [{"delete": {"key": "lockEND"}}]}}]}"#),
    (
        "POST",
        "/v1/txn",
        r#"{"success": [{"range": {"key_text": "app/", "range_end": "app0END"}}]}"#,
    ),
    (
        "POST",
        "/v1/txn",
        r#"{"compares": [{"key": "lockEND", "target": "version", "relation": "equal", "operand": 0}],
            "success": [{"put": {"key_text": "created", "value_text": ""}}]}"#,
    ),
    (
        "POST",
        "/v1/auth/roles/r/permissions",
        r#"{"keys": {"key": "app/END", "from_key": true}, "access": "read"}"#,
    ),
    ("POST", "/v1/restore-keys", r#"{"prefixes": ["app/END"], "revision": 1}"#),
    (
        "POST",
        "/v1/backup/restore-keys",
        r#"{"prefixes": ["YQ=="], "exclude": ["app/END"], "revision": 4}"#,
    ),
    ("PUT", "/v1/locks/?name_base64=jobsEND&ttl_ms=60000", ""),
    ("PUT", "/v1/kv/?key_base64=lockEND", "1"),
];

#[test]
fn plain_text_that_names_existing_keys_is_rejected_in_every_field_for_base64() {
    with_node(async |node| {
        for path in
            ["/v1/kv/lock", "/v1/kv/app/a", "/v1/locks/jobs?ttl_ms=600000", "/v1/auth/roles/r"]
        {
            assert_eq!(node.put(path, "").await.status, 200);
        }
        let before = keys(&node).await;
        for (method, path, body) in IN_BASE64 {
            let response =
                node.send(method, &path.replace("END", ""), &[], body.replace("END", "")).await;
            assert!(detail(&response).contains("For plain text write"), "{path} {body}");
            assert_eq!(response.status, 400);
        }
        assert_eq!(keys(&node).await, before);

        // A line end says that the bytes are meant.
        for (method, path, body) in IN_BASE64 {
            let (path, body) = (path.replace("END", "%0A"), body.replace("END", r"\n"));
            assert_ne!(node.send(method, &path, &[], body).await.status, 400, "{path}");
        }
        node
    });
}

#[test]
fn binary_keys_are_not_taken_for_text_that_they_resemble() {
    with_node(async |node| {
        for key in ["/web", "YWJj", "lock", "%96%87%24"] {
            node.put(&format!("/v1/kv/{key}"), key).await;
        }
        // With padding; text after decoding; and bytes that are a key.
        for (prefix, count) in [("/w==", "0"), ("YWJj", "0"), ("lock", "1")] {
            assert_eq!(
                node.get(&format!("/v1/kv?prefix_base64={prefix}")).await.json()["count"],
                count
            );
        }
        node
    });
}

#[test]
fn an_empty_prefix_in_a_change_needs_force() {
    with_node(async |node| {
        node.put("/v1/kv/a", "1").await;
        node.put("/v1/auth/roles/r", "").await;
        for keys in [
            json!({"prefix": ""}),
            json!({"prefix_text": ""}),
            json!({"key": "", "from_key": true}),
        ] {
            let mut compare = json!({"target": "version", "relation": "equal", "operand": 0});
            compare
                .as_object_mut()
                .expect("is one")
                .extend(keys.as_object().cloned().expect("is one"));
            let put = json!({"put": {"key_text": "a", "value_text": "1"}});
            let permission = json!({"keys": keys, "access": "read"});
            for (method, path, body) in [
                ("POST", "/v1/txn", json!({"success": [{"delete": keys}]})),
                ("POST", "/v1/txn", json!({"compares": [compare], "success": [put]})),
                (
                    "POST",
                    "/v1/auth",
                    json!({"grant_permission": {"role": "r", "permission": permission}}),
                ),
                ("POST", "/v1/auth/roles/r/permissions", permission),
                ("DELETE", "/v1/auth/roles/r/permissions", json!({"keys": keys})),
                ("POST", "/v1/restore-keys", json!({"prefixes": ["YQ==", ""], "revision": 2})),
                ("POST", "/v1/backup/restore-keys", json!({"prefixes_text": [""], "revision": 2})),
            ] {
                let send = async |query: &str| {
                    node.send(method, &format!("{path}?{query}"), &[], body.to_string()).await
                };
                assert!(detail(&send("").await).contains("?force=true"), "{path} {body}");
                assert_eq!(send("force=").await.status, 400, "{path} {body}");
                assert!(send("force").await.status.is_success(), "{path} {body}");
            }
            let read = json!({"success": [put, {"range": keys}]});
            assert_eq!(node.post("/v1/txn", read.to_string()).await.status, 200);
        }
        node
    });
}

#[test]
fn no_change_ignores_a_header_that_would_alter_its_meaning() {
    with_node(async |node| {
        let changes = Operation::all().into_iter().filter(|it| it.method != "GET");
        let changes = changes.map(|it| (it.path(), it.method));
        for (path, method) in changes.chain([("/v3/kv/put".to_owned(), "POST".to_owned())]) {
            for header in [
                ("Content-Range", "bytes 0-0/9"),
                ("Content-Encoding", "gzip"),
                ("X-HTTP-Method-Override", "GET"),
                ("If-Modified-Since", "Thu, 01 Jan 1970 00:00:00 GMT"),
                ("If_Match", "\"1\""),
                ("X-Idempotency-Key", "k"),
            ] {
                let response = node.send(&method, &path, &[header], "{}").await;
                assert_eq!(response.code(), "bad_header", "{method} {path} {header:?}");
            }
        }
        let harmless = [("Content-Encoding", "identity"), ("X-Request-Id", "1")];
        assert_eq!(node.send("PUT", "/v1/kv/a", &harmless, "1").await.json()["revision"], "2");
        node
    });
}

/// Adds `root` with the password `top`, and enables authentication, as a provisioning script does.
async fn provision(node: &Node) {
    for (method, path, body) in [
        ("PUT", "/v1/auth/users/root", r#"{"password": "top"}"#),
        ("POST", "/v1/auth", r#"{"add_user": {"name": "root", "password": "top"}}"#),
        ("PUT", "/v1/auth/users/root/roles/root", ""),
        ("PUT", "/v1/auth/users/certified", ""),
        ("PUT", "/v1/auth/roles/r", ""),
        (
            "POST",
            "/v1/auth/roles/r/permissions",
            r#"{"keys": {"key_text": "a"}, "access": "read"}"#,
        ),
        ("POST", "/v1/auth/enable", ""),
    ] {
        assert_eq!(node.send(method, path, AS_ROOT, body).await.status, 200, "{path}");
    }
}

const AS_ROOT: &[(&str, &str)] = &[("Authorization", "Basic cm9vdDp0b3A=")];

async fn log_in(node: &Node, name: &str, password: &str) -> TestResponse {
    node.post("/v1/auth/login", json!({"name": name, "password": password}).to_string()).await
}

#[test]
fn provisioning_a_second_time_succeeds_and_keeps_tokens() {
    with_node(async |node| {
        provision(&node).await;
        let token = log_in(&node, "root", "top").await.json()["token"].take();
        let bearer = format!("Bearer {}", token.as_str().expect("is text"));
        provision(&node).await;
        let role = node.send("GET", "/v1/auth/roles/r", &[("Authorization", &bearer)], "").await;
        assert_eq!(role.json()["permissions"].as_array().map(Vec::len), Some(1));
        node
    });
}

#[test]
fn a_password_that_could_not_log_in_is_not_set_and_an_empty_one_never_logs_in() {
    with_node(async |node| {
        provision(&node).await;
        for (name, password) in [("root", ""), ("new", ""), ("root", "\0"), ("certified", "a")] {
            let (path, body) = (format!("/v1/auth/users/{name}"), json!({"password": password}));
            assert_eq!(
                node.send("PUT", &path, AS_ROOT, body.to_string()).await.code(),
                "bad_request"
            );
        }
        let token = log_in(&node, "root", "top").await.json()["token"].take();
        let through_etcd = async |call: &str, body: Value| {
            let headers = [("Authorization", token.as_str().expect("is text"))];
            let path = format!("/v3/auth/user/{call}");
            assert_eq!(node.send("POST", &path, &headers, body.to_string()).await.status, 200);
        };
        // The hash of the empty password, as an earlier version or etcd has stored it.
        let hash = STANDARD.encode("$2a$06$DCq7YPn5Rq63x1Lad4cll.TV4S6ytwfsfvkgY8jIucDrjc8deX1s.");
        through_etcd("add", json!({"name": "stored", "hashedPassword": hash})).await;
        through_etcd("add", json!({"name": "added", "password": ""})).await;
        through_etcd("add", json!({"name": "changed", "password": "a"})).await;
        through_etcd("changepw", json!({"name": "changed", "password": ""})).await;
        for name in ["stored", "added", "changed"] {
            for password in ["", "\0", "a"] {
                assert_eq!(log_in(&node, name, password).await.code(), "wrong_password", "{name}");
            }
            through_etcd("changepw", json!({"name": name, "password": "b"})).await;
            assert_eq!(log_in(&node, name, "b").await.status, 200, "{name}");
        }
        node
    });
}
