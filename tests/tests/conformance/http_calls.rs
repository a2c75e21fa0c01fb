//! Calls to the JSON gateway and other HTTP endpoints.
//!
//! Bodies are compared as JSON with sorted names, after the same replacements as in gRPC messages.
//! Revisions are strings in JSON.

use futures_util::StreamExt as _;
use mainstay_tests::{WAIT_TIMEOUT, http_client};
use serde_json::Value;

use crate::conformance::message_text::{absolute, names_a_revision, relative};

/// Fields whose value always differs, so that only their presence is compared.
const THERE_OR_NOT: &[&str] = &[
    "cluster_id",
    "member_id",
    "raft_term",
    "dbSize",
    "dbSizeInUse",
    "dbSizeQuota",
    "storageVersion",
    "leader",
    "raftIndex",
    "raftTerm",
    "raftAppliedIndex",
    "hash",
    "etcdserver",
    "etcdcluster",
    "name",
    "peerURLs",
    "clientURLs",
];

/// Sends a request. Returns the status and the body, or only the first `lines` of the body.
pub(crate) async fn call(
    (verb, url): (&str, &str),
    body: &str,
    lines: Option<usize>,
    base: i64,
) -> Vec<String> {
    let verb = verb.parse().expect("a case names a method of HTTP");
    let request = http_client()
        .request(verb, url)
        .header("Content-Type", "application/json")
        .body(with_revisions(body, base));
    let response = match request.send().await {
        Ok(response) => response,
        Err(error) => return vec![format!("! no response: {error}")],
    };
    let status = response.status().as_u16();
    let mut body = Vec::new();
    let mut parts = response.bytes_stream();
    let complete = |body: &[u8]| {
        lines.is_some_and(|lines| body.iter().filter(|byte| **byte == b'\n').count() >= lines)
    };
    while !complete(&body) {
        match tokio::time::timeout(WAIT_TIMEOUT, parts.next()).await {
            Ok(Some(Ok(part))) => body.extend_from_slice(&part),
            Ok(Some(Err(error))) => return vec![format!("! broken response: {error}")],
            Ok(None) => break,
            Err(_elapsed) => return vec![format!("! nothing more after {body:?}")],
        }
    }
    let text = String::from_utf8_lossy(&body);
    let mut said: Vec<_> =
        text.lines().map(|line| format!("= {status} {}", json(line, base))).collect();
    if said.is_empty() {
        said.push(format!("= {status}"));
    }
    said
}

/// Replaces relative revisions such as `@1002` in a body.
pub(crate) fn with_revisions(body: &str, base: i64) -> String {
    let mut parts = body.split('@');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let digits = part.bytes().take_while(u8::is_ascii_digit).count();
        let revision: i64 = part[..digits].parse().expect("a revision follows an @");
        text += &absolute(revision, base).to_string();
        text += &part[digits..];
    }
    text
}

/// Normalizes a line for the comparison.
fn json(line: &str, base: i64) -> String {
    match serde_json::from_str(line) {
        Ok(mut value) => {
            replace(&mut value, base);
            value.to_string()
        }
        Err(_no_json) => line.to_owned(),
    }
}

fn has_dots(text: &str) -> bool {
    text.contains('.')
}

fn replace(value: &mut Value, base: i64) {
    match value {
        Value::Object(fields) => {
            // Only some versions of etcd include these fields, which contain no information.
            if fields.get("details").is_some_and(|details| *details == Value::Array(Vec::new())) {
                fields.remove("details");
            }
            if fields.get("error").is_some_and(|error| Some(error) == fields.get("message")) {
                fields.remove("error");
            }
            // The remaining time of a lease depends on the speed of the machine.
            let seconds = |name| fields.get(name)?.as_str()?.parse::<u64>().ok();
            if let (Some(left), Some(granted)) = (seconds("TTL"), seconds("grantedTTL"))
                && left <= granted
            {
                fields.insert("TTL".to_owned(), Value::from(granted.to_string()));
            }
            for (name, value) in fields {
                replace(value, base);
                let is_version = name == "version" && value.as_str().is_some_and(has_dots);
                if is_version || THERE_OR_NOT.contains(&name.as_str()) {
                    *value = Value::from("there");
                } else if names_a_revision(name)
                    && let Some(revision) = value.as_str().and_then(|text| text.parse().ok())
                {
                    *value = Value::from(relative(revision, base).to_string());
                }
            }
        }
        Value::Array(values) => {
            for value in values.iter_mut() {
                replace(value, base);
            }
            let are_members = values.iter().all(|value| value.get("peerURLs").is_some());
            if are_members {
                for member in values.iter_mut() {
                    member["ID"] = Value::from("there");
                }
                values.dedup();
            }
        }
        _ => {}
    }
}
