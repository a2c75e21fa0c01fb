//! Tests authorization: four clients call every method of the etcd API and every operation of the
//! native API, and the results are compared with `permissions/calls.toml`, from which the manual
//! takes them.
//!
//! A call that the file lacks fails the test, and so does an entry without a call.

use std::collections::BTreeMap;

use bytes::{BufMut as _, Bytes, BytesMut};
use http_body_util::{BodyExt as _, Full};
use hyper_util::{
    client::legacy::{Client as HttpClient, connect::HttpConnector},
    rt::TokioExecutor,
};
use mainstay_etcd_protocol::FILE_DESCRIPTOR_SET;
use mainstay_tests::{Client, Cluster, Request, WAIT_TIMEOUT, base64, until};
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor, prost::Message as _};
use serde_json::{Value, json};

use crate::PROGRAM;

/// Lease ids whose keys belong to the limited user, and to somebody else.
const LEASES: [(&str, u64); 2] = [("own", 11), ("foreign", 12)];

/// Responses that mean that a client may not do something.
const REFUSALS: [&str; 4] =
    ["user name is empty", "invalid auth token", "permission denied", "authentication failed"];

/// A client of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Principal {
    /// Without credentials.
    Nobody,
    /// With a token that is not valid.
    Wrong,
    /// A user that may read and write keys that begin with `own`.
    Limited,
    Root,
}

const EVERYBODY: [Principal; 4] =
    [Principal::Nobody, Principal::Wrong, Principal::Limited, Principal::Root];

/// The tokens of the two users.
struct Tokens {
    limited: String,
    root: String,
}

impl Tokens {
    fn of(&self, who: Principal) -> Option<&str> {
        match who {
            Principal::Nobody => None,
            Principal::Wrong => Some("mainstay.AAAA"),
            Principal::Limited => Some(&self.limited),
            Principal::Root => Some(&self.root),
        }
    }
}

/// The request of a call in protobuf's text format; empty if that suffices to test the permission.
/// `KEY`, `LEASE`, `USER` and `ROLE` are placeholders for the limited user's own or foreign ones.
fn message(method: &MethodDescriptor) -> &'static str {
    match method.name() {
        _ if method.parent_service().name() == "Health" => "",
        "Range" | "RangeStream" | "Put" | "DeleteRange" | "Unlock" => r#"key: "KEY""#,
        "Txn" => r#"success { request_put { key: "KEY" } }"#,
        "Compact" => "revision: 1",
        "Watch" => r#"create_request { key: "KEY" }"#,
        "LeaseGrant" => "TTL: 60",
        "LeaseRevoke" | "LeaseKeepAlive" => "ID: LEASE",
        "LeaseTimeToLive" => "ID: LEASE keys: true",
        "Lock" => r#"name: "KEY""#,
        // A separate name, because a lock and an election with the same name block each other.
        "Campaign" | "Leader" | "Observe" => r#"name: "KEY-office""#,
        "Proclaim" | "Resign" => r#"leader { name: "KEY" key: "KEY" rev: 1 }"#,
        "Authenticate" => r#"name: "root" password: "root""#,
        "UserAdd" => r#"name: "new" options { no_password: true }"#,
        "UserGet" => r#"name: "USER""#,
        "RoleGrantPermission" => r#"name: "other" perm { key: "a" }"#,
        "RoleGet" => r#"role: "ROLE""#,
        _ => "",
    }
}

/// Replaces the placeholders in `text` with own or foreign values. Each client gets a distinct key.
fn fill(text: &str, whose: &str, who: Principal) -> String {
    let lease = LEASES.iter().find(|(known, _id)| *known == whose).expect("is one of both").1;
    let (user, role) = if whose == "own" { ("ann", "limited") } else { ("bob", "other") };
    text.replace("KEY", &format!("{whose}-{who:?}"))
        .replace("LEASE", &lease.to_string())
        .replace("USER", user)
        .replace("ROLE", role)
}

/// Whether a method of the etcd API refuses a client.
async fn is_refused(url: &str, method: &MethodDescriptor, text: &str, token: Option<&str>) -> bool {
    let message = DynamicMessage::parse_text_format(method.input(), text).expect("is a message");
    let message = message.encode_to_vec();
    let mut frame = BytesMut::new();
    frame.put_u8(0);
    frame.put_u32(u32::try_from(message.len()).expect("is small"));
    frame.put_slice(&message);
    let path = format!("{url}/{}/{}", method.parent_service().full_name(), method.name());
    let mut request = http::Request::post(path).header("content-type", "application/grpc");
    if let Some(token) = token {
        request = request.header("token", token);
    }
    let client: HttpClient<HttpConnector, Full<Bytes>> =
        HttpClient::builder(TokioExecutor::new()).http2_only(true).build_http();
    let request = request.body(Full::new(frame.freeze())).expect("is a request");
    let responded = async {
        let response = client.request(request).await.expect("is answered");
        let mut reported = format!("{:?}", response.headers());
        let mut body = response.into_body();
        // The first message of a stream is enough.
        if let Some(Ok(next)) = body.frame().await {
            reported.push_str(&format!("{next:?}"));
            reported
                .push_str(&String::from_utf8_lossy(next.data_ref().map_or(&[][..], |data| data)));
        }
        reported
    };
    let reported = tokio::time::timeout(WAIT_TIMEOUT, responded).await;
    let reported =
        reported.unwrap_or_else(|_late| panic!("{} does not respond", method.full_name()));
    // The status is percent-encoded.
    let reported = reported.replace("%20", " ");
    REFUSALS.iter().any(|refusal| reported.contains(refusal))
}

/// The body of an operation of the native API by its id.
fn document(id: &str) -> Value {
    let key = json!({"key": base64("KEY")});
    match id {
        "txn" => json!({"success": [{"range": key}]}),
        "batch" => json!({"operations": [{"delete": key}]}),
        "compact" => json!({"revision": "1"}),
        "restoreKeys" => json!({"prefixes": [base64("KEY")], "revision": "1"}),
        "limitRole" => json!({"leases": 1}),
        "restoreKeysFromBackup" => {
            json!({"prefixes": [base64("none")], "revision": "1"})
        }
        "grantPermission" => json!({"keys": key, "access": "read"}),
        "revokePermission" => json!({"keys": key}),
        "grantLease" => json!({"ttl_ms": 60_000}),
        "import" => json!({"forget": {"keys": []}}),
        "addMember" => json!({"peer_address": "127.0.0.1:1"}),
        "logIn" => json!({"name": "root", "password": "root"}),
        "changeAuth" => json!({"add_role": {"name": "new"}}),
        _ => json!({}),
    }
}

/// Whether an operation of the native API refuses a client.
async fn is_refused_natively(
    client: &Client,
    (method, path, id): (&str, &str, &str),
    fill: impl Fn(&str) -> String,
    token: Option<&str>,
) -> bool {
    let name = if path.contains("/users/") { "USER" } else { "ROLE" };
    let path = path
        .replace("{key}", "KEY")
        .replace("/locks/{name}", "/locks/KEY-lock")
        .replace("/leases/{id}", "/leases/LEASE")
        .replace("/members/{id}", "/members/1")
        .replace("{check}", "leader")
        .replace("{id}", "1-1")
        .replace("{role}", "ROLE")
        .replace("{name}", name);
    let query = match id {
        "listKeys" | "listLocks" => "?prefix=KEY",
        "deleteKeys" => "?prefix=KEY&dry_run=true",
        _ if path.starts_with("/v1/auth/") && method != "GET" && id != "logIn" => "?dry_run=true",
        "acquireLock" => "?ttl_ms=1000",
        "releaseLock" => "?token=1",
        "revokeLeasesOfUser" => "?user=USER&dry_run=true",
        "watch" => "?key=KEY",
        "addMember" => "?dry_run=true",
        _ => "",
    };
    let mut request: Request = client.request(method, &fill(&format!("{path}{query}")));
    if id == "putKey" {
        request = request.body("v");
    } else if method != "GET" && (method != "DELETE" || id == "revokePermission") {
        let plain = document(id).to_string().replace(&base64("KEY"), &base64(fill("KEY")));
        request = request.json(&serde_json::from_str(&plain).expect("is JSON"));
    }
    if let Some(token) = token {
        request = request.header("authorization", &format!("Bearer {token}"));
    }
    let status = if id == "batch" {
        request.response().await.operation_status()
    } else {
        // The body of a stream never ends.
        request.status().await
    };
    status == 401 || status == 403
}

/// Restores what an earlier call may have changed. Tokens end when authentication is disabled.
async fn prepare(client: &Client, tokens: &mut Tokens) {
    if client.request("GET", "/v1/auth").response().await.json()["enabled"] == false {
        client.post("/v1/auth", &json!({"enable": {}})).response().await.expect_status(200);
        *tokens = log_in(client).await;
    }
    let bearer = format!("Bearer {}", tokens.root);
    for (whose, lease) in LEASES {
        let grant = client.post("/v1/leases", &json!({"ttl_ms": 600_000, "id": lease.to_string()}));
        let _granted_or_there = grant.header("authorization", &bearer).response().await;
        let put = client.request("PUT", &format!("/v1/kv/{whose}?lease={lease}")).body("v");
        put.header("authorization", &bearer).response().await.expect_status(200);
    }
}

async fn log_in(client: &Client) -> Tokens {
    let log_in = async |name: &str| {
        let login = client.post("/v1/auth/login", &json!({"name": name, "password": name}));
        login.response().await.json()["token"].as_str().expect("is text").to_owned()
    };
    Tokens { limited: log_in("ann").await, root: log_in("root").await }
}

/// Adds the users and roles, and enables authentication.
async fn guard(client: &Client) -> Tokens {
    let keys = json!({"prefix": base64("own")});
    until("users and roles", async || {
        let add = client.post("/v1/auth", &json!({"add_role": {"name": "limited"}}));
        let response = add.response().await;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    })
    .await;
    for change in [
        json!({"add_role": {"name": "other"}}),
        json!({"grant_permission": {
            "role": "limited", "permission": {"keys": keys, "access": "read_write"},
        }}),
        json!({"add_user": {"name": "ann", "password": "ann"}}),
        json!({"grant_role": {"user": "ann", "role": "limited"}}),
        json!({"add_user": {"name": "bob"}}),
        json!({"add_user": {"name": "root", "password": "root"}}),
        json!({"grant_role": {"user": "root", "role": "root"}}),
        json!({"enable": {}}),
    ] {
        client.post("/v1/auth", &change).response().await.expect_status(200);
    }
    log_in(client).await
}

/// The cells of a row: what each client may do.
fn cells(refused: &[(Principal, bool, bool)]) -> String {
    let cell = |(_who, own, foreign): &(Principal, bool, bool)| match (own, foreign) {
        (false, false) => "yes",
        (false, true) => "own",
        (true, _) => "no",
    };
    refused.iter().map(cell).collect::<Vec<_>>().join(" | ")
}

/// The calls of the table in the documentation, with the cells of their rows.
fn documented() -> BTreeMap<String, String> {
    let groups: BTreeMap<String, Vec<String>> =
        toml::from_str(include_str!("permissions/calls.toml")).expect("is TOML");
    let calls = groups.into_iter().flat_map(|(group, calls)| {
        let cells = match group.as_str() {
            "anyone" => "yes | yes | yes | yes",
            "any user" => "no | no | yes | yes",
            "permitted" => "no | no | own | yes",
            "root" => "no | no | no | yes",
            other => panic!("there is no group {other}"),
        };
        calls.into_iter().map(move |call| (call, cells.to_owned()))
    });
    calls.collect()
}

#[tokio::test]
#[ignore = "second tier"]
async fn every_call_requires_the_documented_permissions() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client().clone();
    let mut tokens = guard(&client).await;
    let mut found = BTreeMap::new();
    for service in DescriptorPool::decode(FILE_DESCRIPTOR_SET).expect("is generated").services() {
        for method in service.methods() {
            let mut refused = Vec::new();
            for who in EVERYBODY {
                let mut outcomes = Vec::new();
                for whose in ["own", "foreign"] {
                    prepare(&client, &mut tokens).await;
                    let text = fill(message(&method), whose, who);
                    let token = tokens.of(who);
                    outcomes.push(is_refused(client.url(), &method, &text, token).await);
                }
                refused.push((who, outcomes[0], outcomes[1]));
            }
            found.insert(format!("{}.{}", service.name(), method.name()), cells(&refused));
        }
    }
    for (path, operations) in mainstay_api::openapi()["paths"].as_object().expect("has paths") {
        for (method, operation) in operations.as_object().expect("has methods") {
            let (method, id) = (method.to_uppercase(), operation["operationId"].as_str());
            let mut refused = Vec::new();
            for who in EVERYBODY {
                let mut outcomes = Vec::new();
                for whose in ["own", "foreign"] {
                    prepare(&client, &mut tokens).await;
                    let call = (method.as_str(), path.as_str(), id.expect("has an id"));
                    let fill = |text: &str| fill(text, whose, who);
                    let token = tokens.of(who);
                    outcomes.push(is_refused_natively(&client, call, fill, token).await);
                }
                refused.push((who, outcomes[0], outcomes[1]));
            }
            found.insert(format!("{method} {path}"), cells(&refused));
        }
    }
    let documented = documented();
    let missing: Vec<_> = found.iter().filter(|row| documented.get(row.0) != Some(row.1)).collect();
    let surplus: Vec<_> = documented.keys().filter(|call| !found.contains_key(*call)).collect();
    assert!(found == documented, "calls.toml lacks {missing:?}, and should not have {surplus:?}");
}
