//! Mistakes in the requests of the native API.

use std::collections::BTreeSet;

use mainstay_world::Rng;
use serde_json::{Value, json};

use super::{Fixture, misspelt, seed, text};

/// Correct requests: operation, target, a header and the body. An operation without one is sent as the
/// document has it, which is enough if it has no arguments but switches.
const SAMPLES: &[(&str, &str, &str, &str)] = &[
    ("putKey", "/v1/kv/app/a?lease=7", "Mainstay-If-Lock: jobs; token=TOKEN", "1"),
    ("putKey", "/v1/kv/?key_base64=YXBwL2E=", "If-None-Match: *", "1"),
    ("deleteKey", "/v1/kv/other", "If-Match: \"1\"", ""),
    ("deleteKeys", "/v1/kv?prefix=app/", "", ""),
    ("deleteKeys", "/v1/kv?prefix=&force=false", "", ""),
    (
        "txn",
        "/v1/txn",
        "",
        r#"{"compares": [{"key_text": "other", "target": "version", "relation": "equal", "operand": 0}],
            "success": [{"delete": {"key_text": "other"}}],
            "failure": [{"delete": {"prefix_text": "app/"}},
                        {"put": {"key": "Yg==", "value_text": "1", "lease": 7}}]}"#,
    ),
    (
        "txn",
        "/v1/txn",
        "",
        r#"{"compares": [{"prefix": "eA==", "target": "version", "relation": "equal", "operand": 0}],
            "success": [{"txn": {"success": [{"delete": {"key_text": "o", "from_key": true}}]}},
                        {"delete": {"key_text": "app/b", "range_end_text": "app/c"}}]}"#,
    ),
    (
        "batch",
        "/v1/batch",
        "",
        r#"{"operations": [{"put": {"key_text": "app/a", "value_text": "1", "lease": 7, "if_absent": true},
                            "if_lock": "jobs; token=TOKEN"}]}"#,
    ),
    (
        "batch",
        "/v1/batch",
        "",
        r#"{"operations": [{"delete": {"key_text": "other", "if_mod_revision": 1}}]}"#,
    ),
    (
        "batch",
        "/v1/batch",
        "",
        r#"{"operations": [{"txn": {"success": [{"delete": {"prefix_text": "app/"}}]}}]}"#,
    ),
    ("compact", "/v1/compact", "", r#"{"revision": "REVISION"}"#),
    ("restoreKeys", "/v1/restore-keys", "", RESTORE),
    ("restoreKeysFromBackup", "/v1/backup/restore-keys?wait_ms=60000", "", RESTORE),
    ("grantLease", "/v1/leases", "", r#"{"id": 8, "ttl_ms": 3600000}"#),
    ("revokeLease", "/v1/leases/7", "", ""),
    ("keepLeaseAlive", "/v1/leases/7/keep-alive", "", ""),
    ("acquireLock", "/v1/locks/new?lease=7&limit=2", "", "1"),
    ("releaseLock", "/v1/locks/jobs?token=TOKEN", "", ""),
    ("changeAuth", "/v1/auth", "", r#"{"add_user": {"name": "bob", "password": "new"}}"#),
    ("changeAuth", "/v1/auth", "", r#"{"change_password": {"name": "ann", "password": "new"}}"#),
    (
        "changeAuth",
        "/v1/auth",
        "",
        r#"{"grant_permission": {"role": "idle", "permission": {"keys": {"prefix": "YQ=="}, "access": "write"}}}"#,
    ),
    ("logIn", "/v1/auth/login", "", r#"{"name": "ann", "password": "old"}"#),
    ("putUser", "/v1/auth/users/ann", "", r#"{"password": "new"}"#),
    ("deleteUser", "/v1/auth/users/ann", "", ""),
    ("grantRole", "/v1/auth/users/ann/roles/idle", "", ""),
    ("revokeRole", "/v1/auth/users/ann/roles/app", "", ""),
    ("addRole", "/v1/auth/roles/new", "", ""),
    ("deleteRole", "/v1/auth/roles/app", "", ""),
    (
        "grantPermission",
        "/v1/auth/roles/idle/permissions",
        "",
        r#"{"keys": {"key_text": "o", "from_key": true}, "access": "read_write"}"#,
    ),
    (
        "revokePermission",
        "/v1/auth/roles/app/permissions",
        "",
        r#"{"keys": {"prefix_text": "app/"}}"#,
    ),
    (
        "changeSettings",
        "/v1/cluster/settings",
        "",
        r#"{"read_only": true, "quota_warning_percent": 70}"#,
    ),
    (
        "storeProtection",
        "/v1/cluster/protection/stored",
        "",
        r#"{"settings": {"client_rate": 80000}}"#,
    ),
    ("limitRole", "/v1/auth/roles/app/limits", "", r#"{"watches": 7, "requests": "200/s"}"#),
    ("revokeLeasesOfUser", "/v1/leases?user=ann", "", ""),
    ("changeProtection", "/v1/protection", "", r#"{"settings": {"client_rate": 80000}}"#),
    (
        "changeClusterProtection",
        "/v1/cluster/protection",
        "",
        r#"{"settings": {"client_rate": 80000}}"#,
    ),
    ("transferLeadership", "/v1/cluster/leader", "", r#"{"to": "n1"}"#),
    ("promoteMember", "/v1/cluster/members/n1/promote", "", ""),
    ("scrubCluster", "/v1/cluster/scrub?wait_ms=60000", "", ""),
    // A single node without an archive rejects these for its state, so only their input is checked.
    ("addMember", "/v1/cluster/members", "", r#"{"peer_address": "127.0.0.1:1"}"#),
    ("removeMember", "/v1/cluster/members/n1?force=false", "", ""),
    ("import", "/v1/cluster/import", "", r#"{"begin": {"source": 7}}"#),
    ("cancelJob", "/v1/jobs/1-1", "", ""),
    ("resetBreaker", "/reliability/circuit-breaker/archive/reset?hold=open", "", ""),
    ("switchOver", "/v1/dr/switchover?to=west", "", ""),
    ("pauseFailover", "/v1/dr/pause", "", r#"{"duration_ms": 1000}"#),
    ("setPairRules", "/v1/dr/pair/rules", "", r#"{"archive_days": 3}"#),
    ("moveWitness", "/v1/dr/pair/witness", "", r#"{"endpoints": ["127.0.0.1:1"]}"#),
    ("checkWitness", "/v1/dr/pair/witness/check", "", r#"{"endpoints": ["127.0.0.1:1"]}"#),
];

const RESTORE: &str =
    r#"{"prefixes_text": ["app/"], "exclude_text": ["app/b"], "revision": "REVISION"}"#;

/// The arguments that mean the same in the query and in the body.
const SWITCHES: [&str; 2] = ["dry_run", "force"];

/// The arguments that have no influence on what is changed.
const WITHOUT_EFFECT: [&str; 3] = ["traceparent", "Mainstay-Timeout-Ms", "wait_ms"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Query,
    Header,
    Body,
}

#[derive(Debug, Clone)]
struct Call {
    method: String,
    path: Vec<String>,
    arguments: Vec<(Place, String, Value)>,
    /// The body, if it is not JSON.
    value: Option<String>,
}

struct Case {
    mistaken: Call,
    /// The request with the same effect; `None` if the mistake must be rejected.
    correct: Option<Call>,
}

/// An operation of the document.
struct Operation {
    id: String,
    method: String,
    template: String,
    arguments: Vec<(Place, String)>,
    has_value: bool,
}

impl Operation {
    /// All that are not reads.
    fn changes(document: &Value) -> Vec<Self> {
        let paths = members(&document["paths"]);
        let all = paths.flat_map(|(path, methods)| members(methods).map(move |it| (path, it)));
        let changes = all.filter(|(_path, (method, _operation))| *method != "get");
        changes.map(|(path, (method, it))| Self::of(document, path, method, it)).collect()
    }

    fn of(document: &Value, template: &str, method: &str, operation: &Value) -> Self {
        let resolved = |own: &Value| {
            let target = own["$ref"].as_str().and_then(|it| document.pointer(&it[1..]));
            target.unwrap_or(own).clone()
        };
        let parameters = operation["parameters"].as_array().expect("is a list").iter();
        let parameters = parameters.map(resolved).filter(|it| it["in"] != "path").map(|it| {
            (if it["in"] == "query" { Place::Query } else { Place::Header }, text(&it["name"]))
        });
        let content = &operation["requestBody"]["content"];
        let schema = resolved(&content["application/json"]["schema"]);
        let fields = members(&schema["properties"]).map(|(name, _)| (Place::Body, name.clone()));
        Self {
            id: text(&operation["operationId"]),
            method: method.to_uppercase(),
            template: template.to_owned(),
            arguments: parameters.chain(fields).collect(),
            has_value: content["application/octet-stream"].is_object(),
        }
    }

    fn samples(&self, document: &Value) -> Vec<Call> {
        let own = SAMPLES.iter().filter(|(id, ..)| *id == self.id);
        let own: Vec<_> =
            own.map(|(_id, target, header, body)| self.call(target, header, body)).collect();
        if !own.is_empty() {
            return own;
        }
        let body = &document["paths"][&self.template][self.method.to_lowercase()]["requestBody"];
        let is_field = |(place, name): &(Place, String)| {
            *place == Place::Body && !SWITCHES.contains(&name.as_str())
        };
        let needs_one = self.template.contains('{')
            || self.has_value
            || body["required"] == true
            || self.arguments.iter().any(is_field);
        assert!(!needs_one, "add a correct request for {} to SAMPLES", self.id);
        vec![self.call(&self.template, "", "")]
    }

    fn call(&self, target: &str, header: &str, body: &str) -> Call {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let query = query.split('&').filter_map(|it| Some((Place::Query, it.split_once('=')?)));
        let named = query.chain(header.split_once(": ").map(|it| (Place::Header, it)));
        let named = named.map(|(place, (name, value))| (place, name.to_owned(), value.into()));
        let is_json = !self.has_value && !body.is_empty();
        let json = if is_json { serde_json::from_str(body).expect(body) } else { Value::Null };
        let fields = members(&json).map(|(name, value)| (Place::Body, name.clone(), value.clone()));
        Call {
            method: self.method.clone(),
            path: path.split('/').map(str::to_owned).collect(),
            arguments: named.chain(fields).collect(),
            value: self.has_value.then(|| body.to_owned()),
        }
    }

    /// Every mistake in `sample`, and in each argument that could be added to it.
    fn cases(&self, sample: &Call, words: &BTreeSet<String>, rng: &mut Rng) -> Vec<Case> {
        let mut cases = self.path_cases(sample, rng);
        let mut add = |mistaken, correct: Option<&Call>| {
            cases.push(Case { mistaken, correct: correct.cloned() });
        };
        let is_new = |name: &String| sample.arguments.iter().all(|it| it.1 != *name);
        let further = self.arguments.iter().filter(|(_place, name)| is_new(name));
        let further = further.map(|(place, name)| (*place, name.clone(), Value::Bool(true)));
        for (place, name, value) in sample.arguments.iter().cloned().chain(further) {
            if WITHOUT_EFFECT.contains(&name.as_str()) {
                continue;
            }
            let with = |place, new_name: &str, value: &Value| {
                let mut call = sample.clone();
                call.arguments.retain(|(_place, other, _value)| *other != name);
                call.arguments.push((place, new_name.to_owned(), value.clone()));
                call
            };
            let correct = with(place, &name, &value);
            add(with(place, &misspelt(&name, rng), &value), None);
            for other in [Place::Query, Place::Header, Place::Body] {
                let is_same = other != Place::Header && SWITCHES.contains(&name.as_str());
                if other != place && !(other == Place::Body && self.has_value) {
                    add(with(other, &name, &value), is_same.then_some(&correct));
                }
            }
            if !is_new(&name) {
                for (wrong, is_empty) in mistakes_in(&value, words, rng) {
                    add(with(place, &name, &wrong), is_empty.then_some(&correct));
                }
            }
        }
        cases
    }

    /// A misspelt word of the path, or an empty parameter.
    fn path_cases(&self, sample: &Call, rng: &mut Rng) -> Vec<Case> {
        let parts = self.template.split('/').enumerate().skip(1);
        let case = |(at, part): (usize, &str)| {
            let mut mistaken = sample.clone();
            if !part.starts_with('{') {
                mistaken.path[at] = misspelt(part, rng);
                return Case { mistaken, correct: None };
            }
            // A key may have several parts.
            mistaken.path.truncate(self.template.split('/').count());
            mistaken.path[at].clear();
            Case { mistaken, correct: Some(sample.clone()) }
        };
        parts.map(case).collect()
    }
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

/// `value` with one mistake each, and whether that is an empty value. Names, and values that are
/// among `words`, are misspelt.
fn mistakes_in(value: &Value, words: &BTreeSet<String>, rng: &mut Rng) -> Vec<(Value, bool)> {
    let mut all = Vec::new();
    match value {
        Value::Object(object) => {
            for (name, inner) in object {
                let mut renamed = object.clone();
                renamed.remove(name);
                renamed.insert(misspelt(name, rng), inner.clone());
                all.push((renamed.into(), false));
                // An empty value of a key is as good as any other.
                let inside = mistakes_in(inner, words, rng).into_iter();
                for (wrong, is_empty) in inside.filter(|_mistake| name != "value_text") {
                    let mut whole = value.clone();
                    whole[name] = wrong;
                    all.push((whole, is_empty));
                }
            }
        }
        Value::Array(items) => {
            for (at, item) in items.iter().enumerate() {
                for (wrong, is_empty) in mistakes_in(item, words, rng) {
                    let mut whole = value.clone();
                    whole[at] = wrong;
                    all.push((whole, is_empty));
                }
            }
        }
        Value::String(word) if words.contains(word) => {
            all.extend([(json!(""), true), (misspelt(word, rng).into(), false)]);
        }
        _ => all.push((json!(""), true)),
    }
    all
}

/// Adds the words of all enums in `value`.
fn add_words(value: &Value, words: &mut BTreeSet<String>) {
    words.extend(value["enum"].as_array().into_iter().flatten().map(text));
    let items = value.as_array().into_iter().flatten();
    items.chain(members(value).map(|(_name, inner)| inner)).for_each(|it| add_words(it, words));
}

impl Call {
    fn at(&self, wanted: Place) -> impl Iterator<Item = (&String, &Value)> {
        let found = self.arguments.iter().filter(move |(place, ..)| *place == wanted);
        found.map(|(_place, name, value)| (name, value))
    }

    async fn send(&self, fixture: &Fixture) -> u16 {
        let query = self.at(Place::Query).map(|(name, value)| format!("{name}={}", text(value)));
        let target = format!("{}?{}", self.path.join("/"), query.collect::<Vec<_>>().join("&"));
        let mut request = fixture.cluster[0].client().request(&self.method, &fixture.fill(&target));
        for (name, value) in self.at(Place::Header) {
            request = request.header(name, &fixture.fill(&text(value)));
        }
        let fields = self.at(Place::Body).map(|(name, value)| (name.clone(), value.clone()));
        let json = Some(fields.collect::<serde_json::Map<_, _>>()).filter(|it| !it.is_empty());
        let body = self.value.clone().or_else(|| json.map(|it| Value::Object(it).to_string()));
        let body = fixture.fill(&body.unwrap_or_default());
        request.timeout_ms(60_000).body(body).response().await.operation_status()
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_request_with_one_mistake_is_rejected_or_has_the_effect_of_the_correct_one() {
    let (document, mut fixture) = (mainstay_api::openapi(), Fixture::start().await);
    let mut words = BTreeSet::from(["true".to_owned(), "false".to_owned()]);
    add_words(&document, &mut words);
    let (operations, mut wrong, mut checked) = (Operation::changes(&document), Vec::new(), 0);
    for (id, ..) in SAMPLES {
        assert!(operations.iter().any(|it| it.id == *id), "{id} is no operation");
    }
    for operation in &operations {
        let mut rng = Rng::derive(seed(), &operation.id, 0);
        for sample in operation.samples(&document) {
            // Otherwise every mistake would be rejected for another reason.
            let is_valid =
                sample.send(&fixture).await != 400 || sample.at(Place::Query).any(|it| it.1 == "");
            assert!(is_valid, "{sample:?} is not correct");
            fixture.take_effect().await;
            for Case { mistaken, correct } in operation.cases(&sample, &words, &mut rng) {
                checked += 1;
                let status = mistaken.send(&fixture).await;
                if matches!(status, 400 | 404 | 405) {
                    continue;
                }
                let outcome = (status, fixture.take_effect().await);
                let wanted = match correct {
                    Some(it) => Some((it.send(&fixture).await, fixture.take_effect().await)),
                    None => None,
                };
                if wanted.as_ref() != Some(&outcome) {
                    wrong.push(format!("{mistaken:?}: {outcome:?} in place of {wanted:?}"));
                }
            }
            assert_eq!(fixture.take_effect().await, json!({}), "a rejected {}", operation.id);
        }
    }
    assert!(wrong.is_empty(), "seed {}:\n{}", seed(), wrong.join("\n"));
    assert!(checked > 1_000, "{checked} requests were checked");
}
