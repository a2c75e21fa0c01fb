//! Kills a real etcd after random requests, and compares what it answered with a conversion.
//!
//! `ETCD_REPLAY_SEEDS=N` runs N histories of each kind, and prints those that are refused.

use std::{collections::BTreeSet, env, fs};

use mainstay_tests::{
    Client, Signal, base64, cluster_permit, find_program, free_port, or_skip, temporary_directory,
    until,
};
use serde_json::{Value, json};

use super::{Session, await_root, list, number, start};
use crate::PROGRAM;

/// What the log has beyond the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Tail {
    /// Hundreds of requests, since the database is replaced by an earlier copy. They leave out what
    /// some releases of etcd allow and others do not.
    Long,
    /// What etcd had not committed, of any requests.
    AsKilled,
}

const REQUESTS_BEFORE: usize = 60;
const REQUESTS_LATER: usize = 300;

const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
const USERS: [&str; 2] = ["ann", "bob"];
const ROLES: [&str; 3] = ["one", "two", "three"];
const PASSWORDS: [&str; 2] = ["word", "other"];

/// Random requests, many of which etcd refuses.
struct Requests {
    tail: Tail,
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

    /// It may be before the key.
    fn range_end(&mut self) -> String {
        base64(self.pick(&["", "", "", "", "a", "c", "e", "\0"]))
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
        // Releases differ in the permissions that these need, and in whether they need space.
        let is_free = self.tail == Tail::AsKilled;
        let (is_plain, may_nest) = (!is_root && !is_free, is_free || (is_root && !self.is_full));
        let compare: Vec<Value> = (0..self.below(3)).map(|_| self.compare()).collect();
        let [success, failure] = [(); 2].map(|()| {
            let count = 1 + self.below(2);
            let operation = |_| match self.below(8) {
                0 => {
                    json!({ "request_range": { "key": self.key(), "range_end": self.range_end() } })
                }
                1 => {
                    // etcd overlooks a put into an open range, and crashes if that keeps the value.
                    let mut delete = self.delete();
                    if delete["range_end"] == base64("\0") {
                        delete["range_end"] = base64("z").into();
                    }
                    json!({ "request_delete_range": delete })
                }
                2 if may_nest => json!({ "request_txn": self.txn(is_root) }),
                _ => json!({ "request_put": self.put(is_plain) }),
            };
            (0..count).map(operation).collect::<Vec<_>>()
        });
        json!({ "compare": compare, "success": success, "failure": failure })
    }

    fn auth(&mut self) -> (&'static str, Value) {
        let (name, role, password) = (self.pick(&USERS), self.pick(&ROLES), self.pick(&PASSWORDS));
        let grant = self.permission(role);
        let (key, end) = (&grant["perm"]["key"], &grant["perm"]["range_end"]);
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
            _ => ("auth/role/grant", grant),
        }
    }

    fn permission(&mut self, role: &str) -> Value {
        let (key, end) =
            self.pick(&[("a", "c"), ("a", "z"), ("b", ""), ("c", ""), ("c", "e"), ("d", "\0")]);
        let access = self.pick(&["READ", "WRITE", "READWRITE", "READWRITE"]);
        let permission =
            json!({ "permType": access, "key": base64(key), "range_end": base64(end) });
        json!({ "name": role, "perm": permission })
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

    /// Gives the users overlapping permissions, which later requests change.
    async fn add_users(&mut self, root: &Session) {
        root.call("auth/user/add", json!({ "name": "root", "password": "rootpw" })).await;
        root.call("auth/user/grant", json!({ "user": "root", "role": "root" })).await;
        for role in ROLES {
            root.call("auth/role/add", json!({ "name": role })).await;
            for _permission in 0..3 {
                root.call("auth/role/grant", self.permission(role)).await;
            }
        }
        for (user, role) in USERS.into_iter().zip(ROLES) {
            root.call("auth/user/add", json!({ "name": user, "password": PASSWORDS[0] })).await;
            for role in [role, ROLES[2]] {
                root.call("auth/user/grant", json!({ "user": user, "role": role })).await;
            }
        }
        root.call("auth/enable", json!({})).await;
    }

    /// Sends `count` requests, and ends with a put.
    async fn send(&mut self, client: &Client, count: usize) {
        for _ in 0..count {
            let user = self.pick(&["root", "root", USERS[0], USERS[1]]);
            let user = if self.is_full && self.tail == Tail::Long { "root" } else { user };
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

/// What the permissions of a role allow. etcd may have several for one range, which a conversion joins.
fn rights(permissions: &Value) -> Value {
    let mut rights = BTreeSet::new();
    for permission in list(permissions) {
        let granted = permission["permType"].as_str().unwrap_or("READ");
        let range = format!("{} {}", permission["key"], permission["range_end"]);
        let accesses = ["READ", "WRITE"].into_iter().filter(|access| granted.contains(access));
        rights.extend(accesses.map(|access| format!("{access} {range}")));
    }
    json!(rights)
}

async fn observe(root: &Session, compacted: u64) -> Vec<Value> {
    let newest = number(&root.range(0).await["header"]["revision"]);
    let mut seen = root.events(compacted + 1, newest).await;
    for revision in compacted.max(1)..=newest {
        seen.push(json!([revision, root.range(revision).await["kvs"]]));
    }
    let mut tables = root.tables().await;
    tables["roles"]
        .as_object_mut()
        .expect("has roles")
        .values_mut()
        .for_each(|it| *it = rights(it));
    seen.push(tables);
    let older = json!({ "key": base64("a"), "revision": compacted.max(2) - 1 });
    seen.push(json!({ "reads older": root.try_call("kv/range", &older).await.is_ok() }));
    for (user, password) in USERS.iter().flat_map(|user| PASSWORDS.map(|password| (user, password)))
    {
        let logs_in = Session::open(&root.client, user, password).await.token.is_some();
        seen.push(json!([user, password, logs_in]));
    }
    seen
}

/// Returns whether the directory was converted; the alternative is a refusal whose advice works.
async fn compare(etcd: &str, tail: Tail, seed: u64) -> bool {
    let directory = temporary_directory();
    let (path, peer_url) = (directory.path(), format!("http://127.0.0.1:{}", free_port()));
    let mut requests = Requests { tail, random: seed, revision: 1, compacted: 0, is_full: false };
    // etcd commits its database after a number of changes, and not after a time, which no seed has.
    let limit = format!("--backend-batch-limit={}", 2 + requests.below(100));
    let mut etcd =
        vec![etcd, "--bcrypt-cost=4", "--heartbeat-interval=30", "--election-timeout=300"];
    etcd.extend(["--backend-batch-interval=1h", &limit]);
    let (database, earlier) = (path.join("e/member/snap/db"), path.join("earlier"));

    let (mut process, mut client) = start(&etcd, path, "e", &peer_url);
    requests.add_users(&await_root(&mut process, &client).await).await;
    requests.send(&client, REQUESTS_BEFORE).await;
    if tail == Tail::Long {
        process.signal(Signal::Terminate);
        process.end().await;
        fs::copy(&database, &earlier).expect("is copied");
        (process, client) = start(&etcd, path, "e", &peer_url);
        await_root(&mut process, &client).await;
    }
    requests.send(&client, REQUESTS_LATER).await;
    let of_etcd = observe(&await_root(&mut process, &client).await, requests.compacted).await;
    process.signal(Signal::Kill);
    process.end().await;
    if tail == Tail::Long {
        fs::rename(&earlier, &database).expect("is moved");
    }

    let (mut process, client) = start(&[PROGRAM, "etcd"], path, "e", &peer_url);
    let is_converted = until("the conversion", async || match process.ended() {
        Some(_status) => Ok(false),
        None if process.stderr().contains("the node has started") => Ok(true),
        None => Err(process.stderr()),
    });
    if !is_converted.await {
        let log = process.stderr();
        assert!(log.contains("only etcd can apply it"), "{tail:?} {seed}: {log}");
        let (mut process, client) = start(&etcd, path, "e", &peer_url);
        await_root(&mut process, &client).await.call("kv/put", json!({ "key": base64("a") })).await;
        process.signal(Signal::Terminate);
        process.end().await;
        let (mut process, client) = start(&[PROGRAM, "etcd"], path, "e", &peer_url);
        await_root(&mut process, &client).await;
        return false;
    }
    let converted = observe(&await_root(&mut process, &client).await, requests.compacted).await;
    assert!(of_etcd.len() > 50, "{tail:?} {seed}: the history is too short to show anything");
    for (converted, of_etcd) in converted.iter().zip(&of_etcd) {
        assert_eq!(converted, of_etcd, "{tail:?} {seed}");
    }
    assert_eq!(converted.len(), of_etcd.len(), "{tail:?} {seed}");
    true
}

/// Returns how many histories were refused, and how many there were.
#[expect(clippy::print_stdout, reason = "a long run is made for this figure")]
async fn refusals(tail: Tail, seeds_by_default: u64) -> Option<(u64, u64)> {
    let _permit = cluster_permit().await;
    let etcd = or_skip(find_program("ETCD", "etcd"))?;
    let seeds = env::var("ETCD_REPLAY_SEEDS");
    let seeds = seeds.map_or(seeds_by_default, |count| count.parse().expect("is a number"));
    let mut refused = Vec::new();
    for seed in 1..=seeds {
        if !compare(etcd.to_str().expect("is UTF-8"), tail, seed).await {
            refused.push(seed);
        }
    }
    println!("{tail:?}: {} of {seeds} were refused: {refused:?}", refused.len());
    Some((refused.len() as u64, seeds))
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_long_log_gives_every_revision_that_etcd_answered() {
    let Some((refused, all)) = refusals(Tail::Long, 1).await else { return };
    assert!(20 * refused <= all, "more than one in twenty is refused");
}

/// How many are refused depends on the release, and on how often users try what a patch release
/// has forbidden.
#[tokio::test]
#[ignore = "second tier"]
async fn a_killed_etcd_gives_every_revision_that_it_answered_or_is_refused() {
    let Some((refused, all)) = refusals(Tail::AsKilled, 2).await else { return };
    assert!(refused < all, "no history was compared");
}
