//! Kills a real etcd after random requests, and compares its restart with a conversion.
//!
//! The database is replaced by a copy from before the second half of the requests, so those are
//! only in the log. `ETCD_REPLAY_SEEDS=N` runs N histories instead of one.

use std::{env, fs, process::Command};

use mainstay_tests::{
    Client, Signal, base64, cluster_permit, find_program, free_port, or_skip, temporary_directory,
};
use serde_json::{Value, json};

use super::{Session, await_root, number, start};
use crate::PROGRAM;

const REQUESTS_BEFORE: usize = 60;
const REQUESTS_IN_LOG: usize = 400;

const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
const USERS: [&str; 2] = ["ann", "bob"];
const ROLES: [&str; 3] = ["one", "two", "three"];
const PASSWORDS: [&str; 2] = ["word", "other"];

/// Random requests, many of which etcd refuses. None has an outcome that depends on its release.
struct Requests {
    random: u64,
    revision: u64,
    compacted: u64,
    is_full: bool,
}

impl Requests {
    fn below(&mut self, count: u64) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.random >> 33) % count
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[usize::try_from(self.below(choices.len() as u64)).expect("is small")]
    }

    fn key(&mut self) -> String {
        base64(self.pick(&KEYS))
    }

    fn range_end(&mut self) -> String {
        base64(self.pick(&["", "", "", "", "c", "e", "\0"]))
    }

    /// The long one is not kept in memory.
    fn value(&mut self) -> String {
        base64(self.pick(&["x", "y"]).repeat(self.pick(&[1, 700])))
    }

    fn put(&mut self, is_plain: bool) -> Value {
        let (key, value) = (self.key(), self.value());
        match self.below(8) {
            0 => json!({ "key": key, "ignore_value": true }),
            1 => json!({ "key": key, "value": value, "ignore_lease": true }),
            2 if !is_plain => json!({ "key": key, "value": value, "prev_kv": true }),
            3..=5 if !is_plain => json!({ "key": key, "value": value, "lease": 1 + self.below(3) }),
            _ => json!({ "key": key, "value": value }),
        }
    }

    fn delete(&mut self) -> Value {
        json!({ "key": self.key(), "range_end": self.range_end(), "prev_kv": self.below(2) == 0 })
    }

    fn compare(&mut self) -> Value {
        let recent = self.revision.saturating_sub(self.below(8));
        let (target, field, operand) = match self.below(5) {
            0 => ("VERSION", "version", json!(self.below(3))),
            1 => ("CREATE", "create_revision", json!(self.pick(&[0, recent]))),
            2 => ("MOD", "mod_revision", json!(recent)),
            3 => ("LEASE", "lease", json!(self.below(3))),
            _ => ("VALUE", "value", json!(self.value())),
        };
        let result = self.pick(&["EQUAL", "NOT_EQUAL", "GREATER", "LESS"]);
        json!({ "key": self.key(), "range_end": self.range_end(), "target": target, "result": result, field: operand })
    }

    fn txn(&mut self, is_root: bool) -> Value {
        let compare: Vec<Value> = (0..self.below(3)).map(|_| self.compare()).collect();
        let [success, failure] = [(); 2].map(|()| {
            let count = 1 + self.below(2);
            let operation = |_| match self.below(8) {
                // At a restart etcd 3.4 and 3.5 drop reads, and so apply what they had refused.
                0 if is_root => json!({ "request_range": { "key": self.key() } }),
                1 => {
                    // etcd overlooks a put into an open range, and crashes if that keeps the value.
                    let mut delete = self.delete();
                    if delete["range_end"] == base64("\0") {
                        delete["range_end"] = base64("z").into();
                    }
                    json!({ "request_delete_range": delete })
                }
                2 if is_root && !self.is_full => json!({ "request_txn": self.txn(is_root) }),
                _ => json!({ "request_put": self.put(!is_root) }),
            };
            (0..count).map(operation).collect::<Vec<_>>()
        });
        json!({ "compare": compare, "success": success, "failure": failure })
    }

    fn auth(&mut self) -> (&'static str, Value) {
        let (name, role, password) = (self.pick(&USERS), self.pick(&ROLES), self.pick(&PASSWORDS));
        let (key, end) = self.pick(&[("a", "c"), ("b", ""), ("c", "e"), ("d", "\0")]);
        let (key, end) = (base64(key), base64(end));
        match self.below(24) {
            0..=2 => ("auth/user/add", json!({ "name": name, "password": password })),
            3 => ("auth/user/delete", json!({ "name": name })),
            4 => ("auth/user/changepw", json!({ "name": name, "password": password })),
            5..=8 => ("auth/user/grant", json!({ "user": name, "role": role })),
            9 => ("auth/user/revoke", json!({ "name": name, "role": role })),
            10..=12 => ("auth/role/add", json!({ "name": role })),
            13 => ("auth/role/delete", json!({ "role": role })),
            14 => ("auth/role/revoke", json!({ "role": role, "key": key, "range_end": end })),
            15 => ("auth/disable", json!({})),
            16..=18 => ("auth/enable", json!({})),
            _ => {
                let access = self.pick(&["READ", "WRITE", "READWRITE", "READWRITE"]);
                let permission = json!({ "permType": access, "key": key, "range_end": end });
                ("auth/role/grant", json!({ "name": role, "perm": permission }))
            }
        }
    }

    fn next(&mut self, is_root: bool) -> (&'static str, Value) {
        match self.below(40) {
            0..=8 => ("kv/put", self.put(false)),
            9 | 10 => ("kv/deleterange", self.delete()),
            11..=13 => {
                ("lease/grant", json!({ "ID": 1 + self.below(3), "TTL": 900 + self.below(9) }))
            }
            14 => ("lease/revoke", json!({ "ID": 1 + self.below(3) })),
            // Most of the history stays, so that it is compared.
            15 => ("kv/compaction", json!({ "revision": 1 + self.below(self.revision / 4 + 2) })),
            16 | 17 if is_root => {
                self.is_full = !self.is_full && self.below(3) == 0;
                ("maintenance/alarm", alarm(self.is_full))
            }
            18..=29 if is_root => self.auth(),
            18 => self.auth(),
            _ => ("kv/txn", self.txn(is_root)),
        }
    }

    /// Sends `count` requests, and ends with a put.
    async fn send(&mut self, client: &Client, count: usize) {
        for _ in 0..count {
            let user = self.pick(&["root", "root", USERS[0], USERS[1]]);
            let user = if self.is_full { "root" } else { user };
            let mut session = Session::open(client, user, "rootpw").await;
            for password in PASSWORDS {
                if session.token.is_none() {
                    session = Session::open(client, user, password).await;
                }
            }
            let (method, body) = self.next(user == "root");
            let Ok(response) = session.try_call(method, &body).await else { continue };
            match method {
                "kv/compaction" => self.compacted = number(&body["revision"]),
                "kv/put" | "kv/txn" => self.revision = number(&response["header"]["revision"]),
                _ => {}
            }
        }
        let root = Session::open(client, "root", "rootpw").await;
        root.call("maintenance/alarm", alarm(false)).await;
        root.call("kv/put", json!({ "key": base64("last") })).await;
        self.is_full = false;
    }
}

fn alarm(is_raised: bool) -> Value {
    let action = if is_raised { "ACTIVATE" } else { "DEACTIVATE" };
    json!({ "action": action, "memberID": 1, "alarm": "NOSPACE" })
}

async fn observe(root: &Session, compacted: u64) -> Vec<Value> {
    let now = root.range(0).await;
    let mut seen = root.events(compacted + 1, number(&now["header"]["revision"])).await;
    seen.extend([
        now["kvs"].clone(),
        root.range(compacted).await["kvs"].take(),
        root.tables().await,
    ]);
    let older = json!({ "key": base64("a"), "revision": compacted.max(2) - 1 });
    seen.push(json!({ "reads older": root.try_call("kv/range", &older).await.is_ok() }));
    for (user, password) in USERS.iter().flat_map(|user| PASSWORDS.map(|password| (user, password)))
    {
        let logs_in = Session::open(&root.client, user, password).await.token.is_some();
        seen.push(json!([user, password, logs_in]));
    }
    seen
}

async fn compare(etcd: &str, seed: u64) {
    let directory = temporary_directory();
    let (path, peer_url) = (directory.path(), format!("http://127.0.0.1:{}", free_port()));
    let etcd = [etcd, "--bcrypt-cost=4", "--heartbeat-interval=30", "--election-timeout=300"];
    let (database, earlier) = (path.join("e/member/snap/db"), path.join("earlier"));
    let mut requests = Requests { random: seed, revision: 1, compacted: 0, is_full: false };

    let (mut process, client) = start(&etcd, path, "e", &peer_url);
    let root = await_root(&mut process, &client).await;
    root.call("auth/user/add", json!({ "name": "root", "password": "rootpw" })).await;
    root.call("auth/user/grant", json!({ "user": "root", "role": "root" })).await;
    requests.send(&client, REQUESTS_BEFORE).await;
    process.signal(Signal::Terminate);
    process.end().await;
    fs::copy(&database, &earlier).expect("is copied");

    let (mut process, client) = start(&etcd, path, "e", &peer_url);
    await_root(&mut process, &client).await;
    requests.send(&client, REQUESTS_IN_LOG).await;
    process.signal(Signal::Kill);
    process.end().await;
    fs::rename(&earlier, &database).expect("is moved");
    let copied = Command::new("cp").arg("-r").args([path.join("e"), path.join("copy")]).status();
    assert!(copied.expect("runs").success());

    let mut seen = Vec::new();
    for (command, name) in [(&etcd[..], "e"), (&[PROGRAM, "etcd"][..], "copy")] {
        let (mut process, client) = start(command, path, name, &peer_url);
        await_root(&mut process, &client).await;
        // etcd may have switched authentication since the login, while it applied its log.
        let root = Session::open(&client, "root", "rootpw").await;
        seen.push(observe(&root, requests.compacted).await);
    }
    assert!(seen[0].len() > 50, "seed {seed}: the history is too short to show anything");
    for (of_etcd, converted) in seen[0].iter().zip(&seen[1]) {
        assert_eq!(converted, of_etcd, "seed {seed}");
    }
    assert_eq!(seen[0].len(), seen[1].len(), "seed {seed}");
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_log_of_a_killed_etcd_is_applied_as_etcd_applies_it() {
    let _permit = cluster_permit().await;
    let Some(etcd) = or_skip(find_program("ETCD", "etcd")) else { return };
    let seeds =
        env::var("ETCD_REPLAY_SEEDS").map_or(1, |count| count.parse().expect("is a number"));
    for seed in 1..=seeds {
        compare(etcd.to_str().expect("is UTF-8"), seed).await;
    }
}
