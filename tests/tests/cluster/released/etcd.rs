//! Converts data directories that etcd 3.6.14 and 3.7.1 have written, and compares the answers.
//!
//! Each archive in `etcd/` has the directories of one or three members, and `answers.json` with what
//! the same etcd answered on a copy. `one-killed` ended by SIGKILL just after three acknowledged
//! puts, the others by SIGTERM. The peer ports are in the data, and below those of `free_port`.

mod replay;

use std::{fs, path::Path};

use mainstay_tests::{
    Client, Process, base64, cluster_permit, free_port, http_client, temporary_directory, until,
};
use serde_json::{Map, Value, json};

use super::unpack;
use crate::PROGRAM;

/// Calls of etcd's JSON gateway as one user.
struct Session {
    client: Client,
    /// `None` if the login has failed.
    token: Option<String>,
}

impl Session {
    async fn open(client: &Client, name: &str, password: &str) -> Self {
        let mut session = Self { client: client.clone(), token: None };
        let login = json!({ "name": name, "password": password });
        let login = session.try_call("auth/authenticate", &login).await.unwrap_or_default();
        session.token = login["token"].as_str().map(str::to_owned);
        session
    }

    async fn try_call(&self, method: &str, body: &Value) -> Result<Value, String> {
        let mut request = self.client.post(&format!("/v3/{method}"), body);
        if let Some(token) = &self.token {
            request = request.header("authorization", token);
        }
        let response = request.send().await.map_err(|error| error.to_string())?;
        if response.status == 200 { Ok(response.json()) } else { Err(response.text()) }
    }

    async fn call(&self, method: &str, body: Value) -> Value {
        self.try_call(method, &body).await.unwrap_or_else(|error| panic!("{method}: {error}"))
    }

    async fn range(&self, revision: u64) -> Value {
        self.call("kv/range", json!({ "key": "AA==", "range_end": "AA==", "revision": revision }))
            .await
    }

    /// The events of the revisions from `first` to `last`, with previous values.
    async fn events(&self, first: u64, last: u64) -> Vec<Value> {
        let watch =
            json!({ "key": "AA==", "range_end": "AA==", "start_revision": first, "prev_kv": true });
        let mut request = http_client().post(format!("{}/v3/watch", self.client.url()));
        if let Some(token) = &self.token {
            request = request.header("authorization", token);
        }
        let request = request.body(json!({ "create_request": watch }).to_string());
        let mut response =
            request.timeout(mainstay_tests::WAIT_TIMEOUT).send().await.expect("watches");
        let mut received = Vec::new();
        loop {
            received.extend(response.chunk().await.expect("is read").expect("goes on"));
            let messages = serde_json::Deserializer::from_slice(&received).into_iter::<Value>();
            let events: Vec<Value> =
                messages.flatten().flat_map(|it| list(&it["result"]["events"])).collect();
            if events.last().is_some_and(|event| number(&event["kv"]["mod_revision"]) == last) {
                return events;
            }
        }
    }

    /// Leases, users and roles, in the form of `answers.json`. etcd's releases differ on the role `root`.
    async fn tables(&self) -> Value {
        let mut leases = Map::new();
        for lease in list(&self.call("lease/leases", json!({})).await["leases"]) {
            let found =
                self.call("lease/timetolive", json!({ "ID": lease["ID"], "keys": true })).await;
            let mut keys = list(&found["keys"]);
            keys.sort_by_key(Value::to_string);
            leases.insert(
                text(&lease["ID"]),
                json!({ "grantedTTL": found["grantedTTL"], "keys": keys }),
            );
        }
        let (mut users, mut roles) = (Map::new(), Map::new());
        for name in list(&self.call("auth/user/list", json!({})).await["users"]) {
            let user = self.call("auth/user/get", json!({ "name": name })).await;
            users.insert(text(&name), list(&user["roles"]).into());
        }
        for name in list(&self.call("auth/role/list", json!({})).await["roles"]) {
            let role = self.call("auth/role/get", json!({ "role": name })).await;
            roles.insert(text(&name), list(&role["perm"]).into());
        }
        roles.remove("root");
        json!({ "leases": leases, "users": users, "roles": roles })
    }
}

fn list(value: &Value) -> Vec<Value> {
    value.as_array().cloned().unwrap_or_default()
}

fn text(value: &Value) -> String {
    value.as_str().expect("is a string").to_owned()
}

/// The gateway writes numbers as strings.
fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_else(|| text(value).parse().expect("is a number"))
}

/// Starts `command` with etcd's flags on the directory `name` in `root`.
fn start(command: &[&str], root: &Path, name: &str, peer_url: &str) -> (Process, Client) {
    let (url, log) =
        (format!("http://127.0.0.1:{}", free_port()), root.join(format!("{name}.log")));
    let flags = format!(
        "--name {name} --listen-client-urls {url} --advertise-client-urls {url} --listen-peer-urls \
         {peer_url} --initial-advertise-peer-urls {peer_url} --initial-cluster {name}={peer_url} \
         --data-dir"
    );
    let data_dir = root.join(name).display().to_string();
    let arguments = command[1..].iter().copied().chain(flags.split(' ')).chain([&data_dir[..]]);
    (Process::start(Path::new(command[0]), arguments, &log, &log), Client::new(&url))
}

/// The session of `root`, once the process serves it.
async fn await_root(process: &mut Process, client: &Client) -> Session {
    until("a read", async || {
        assert!(process.ended().is_none(), "it has ended: {}", process.stderr());
        let root = Session::open(client, "root", "rootpw").await;
        root.try_call("kv/range", &json!({ "key": base64("a") })).await.map(|_read| root)
    })
    .await
}

async fn assert_converts(archive: &[u8]) {
    let directory = temporary_directory();
    unpack(archive, directory.path());
    let answers = fs::read(directory.path().join("answers.json")).expect("is there");
    let mut answers: Value = serde_json::from_slice(&answers).expect("is JSON");
    answers["roles"].as_object_mut().expect("has roles").remove("root");
    let cluster = text(&answers["initial_cluster"]);
    let members = cluster.split(',').map(|member| member.split_once('=').expect("has a URL"));
    // This timeout selects the profile `wan`.
    let command = [PROGRAM, "etcd", "--election-timeout=5000"];
    let mut members: Vec<_> =
        members.map(|(name, url)| (name, start(&command, directory.path(), name, url))).collect();
    for (name, (process, client)) in &mut members {
        let root = await_root(process, client).await;
        let now = root.range(0).await;
        assert_eq!(now["kvs"], answers["kvs"]);
        assert_eq!(now["header"]["cluster_id"], answers["cluster_id"]);
        assert_eq!(now["header"]["member_id"], answers["member_ids"][*name]);
        let (first, last) =
            (number(&answers["lowest_readable_revision"]), number(&answers["revision"]));
        assert_eq!(number(&now["header"]["revision"]), last);
        for (revision, pairs) in answers["at_revision"].as_object().expect("has revisions") {
            assert_eq!(root.range(revision.parse().expect("is a number")).await["kvs"], *pairs);
        }
        assert_eq!(root.events(first, last).await, list(&answers["events"]));
        for (table, found) in root.tables().await.as_object().expect("has tables") {
            assert_eq!(*found, answers[table], "{table}");
        }
        assert!(Session::open(client, "alice", "alicepw").await.token.is_some());
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn directories_of_etcd_3_6_give_its_answers() {
    let _permit = cluster_permit().await;
    assert_converts(include_bytes!("etcd/3.6-one-killed.tar.gz")).await;
    assert_converts(include_bytes!("etcd/3.6-one-stopped.tar.gz")).await;
    assert_converts(include_bytes!("etcd/3.6-three.tar.gz")).await;
}

#[tokio::test]
async fn directories_of_etcd_3_7_give_its_answers() {
    let _permit = cluster_permit().await;
    assert_converts(include_bytes!("etcd/3.7-one-killed.tar.gz")).await;
    assert_converts(include_bytes!("etcd/3.7-one-stopped.tar.gz")).await;
    assert_converts(include_bytes!("etcd/3.7-three.tar.gz")).await;
}
