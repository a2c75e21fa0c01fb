//! Starts Mainstay on the data directories of a real etcd, and etcd on them again.
//!
//! The crashes at each step of a conversion are tested in the crate `etcd`.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    fs,
    time::Duration,
};

use mainstay_tests::{Client, CommandLine, Signal, base64, cluster_permit, http_client, until};
use serde_json::{Value, json};

use super::etcd_machine::{Machine, machines, number, try_call};
use crate::PROGRAM;

/// Starts a cluster of etcd, unless that is not installed.
async fn etcd_cluster(size: usize) -> Option<Vec<Machine>> {
    let mut members = machines(size)?;
    for member in &mut members {
        "--snapshot-count 25".clone_into(&mut member.more_flags);
        member.start_etcd();
    }
    for member in &mut members {
        member.serves().await;
    }
    Some(members)
}

/// The events from `revision` on that a watch gets in its first message.
async fn events(client: &Client, revision: u64) -> Result<Vec<Value>, String> {
    let watch =
        json!({ "key": base64("\0"), "range_end": base64("\0"), "start_revision": revision });
    let request = http_client().post(format!("{}/v3/watch", client.url()));
    let request = request.body(json!({ "create_request": watch }).to_string());
    let sent = request.timeout(Duration::from_secs(5)).send().await;
    let mut response = sent.map_err(|error| error.to_string())?;
    let mut received = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| error.to_string())? {
        received.extend(chunk);
        for message in
            serde_json::Deserializer::from_slice(&received).into_iter::<Value>().flatten()
        {
            let result = &message["result"];
            assert_eq!(number(&result["compact_revision"]), 0, "the watcher would have to list");
            if let Some(events) = result["events"].as_array() {
                return Ok(events.clone());
            }
        }
    }
    Err(String::from_utf8_lossy(&received).into_owned())
}

/// What clients can see of keys, history and the lease 7.
async fn observe(member: &Machine, compacted: u64) -> Value {
    let first_events = until("events", async || events(&member.client, compacted + 1).await).await;
    let lease = member.call_once("lease/timetolive", json!({ "ID": 7, "keys": true })).await;
    let too_old = json!({ "key": base64("a"), "revision": compacted - 1 });
    let too_old = member.client.post("/v3/kv/range", &too_old).response().await.text();
    json!({
        "now": member.pairs(0).await,
        "then": member.pairs(compacted).await,
        "is compacted": too_old.contains("has been compacted"),
        "events": first_events,
        "lease": [lease["grantedTTL"], lease["keys"]],
        "revision": lease["header"]["revision"],
        "identity": member.identity().await,
    })
}

#[tokio::test]
#[ignore = "second tier"]
async fn one_member_keeps_its_history_leases_users_and_ids_and_etcds_files_stay() {
    let _permit = cluster_permit().await;
    let Some(mut members) = etcd_cluster(1).await else { return };
    let member = &mut members[0];
    for count in 0..40 {
        member.put_once(&format!("k{}", count % 7), &count.to_string()).await;
    }
    member.call_once("kv/deleterange", json!({ "key": base64("k0") })).await;
    let compacted = member.put_once("k1", "at the compaction").await;
    member.call_once("kv/compaction", json!({ "revision": compacted })).await;
    member.call_once("lease/grant", json!({ "ID": 7, "TTL": 600 })).await;
    member.call_once("kv/put", json!({ "key": base64("leased"), "lease": 7 })).await;
    member
        .call_once("kv/deleterange", json!({ "key": base64("k2"), "range_end": base64("k5") }))
        .await;
    // etcd 3.4 does not advance its consistent index for these.
    member.call_once("lease/grant", json!({ "ID": 8, "TTL": 600 })).await;
    member.call_once("kv/deleterange", json!({ "key": base64("none") })).await;
    let before = observe(member, compacted).await;
    member.stop(Signal::Terminate).await;
    let files = member.etcd_files();

    member.assert_serve_refused("refuse", "start `mainstay etcd`").await;
    // The second start reads what the first has written.
    for signal in [Signal::Kill, Signal::Terminate] {
        member.start_serve();
        member.serves().await;
        assert_eq!(observe(member, compacted).await, before);
        member.call_once("lease/timetolive", json!({ "ID": 8 })).await["grantedTTL"]
            .as_str()
            .expect("is there");
        member.stop(signal).await;
    }
    member.command_in_data_dir("revert-etcd --later-writes discard").await.expect_exit(0);
    assert_eq!(member.etcd_files(), files);

    // The way back before any write, and then forward again with users.
    member.start_etcd_with("--bcrypt-cost 4");
    member.serves().await;
    assert_eq!(observe(member, compacted).await, before);
    for words in [
        "user add root:secret",
        "user grant-role root root",
        "role add reader",
        "role grant-permission reader read k1",
        "user add ann:word",
        "user grant-role ann reader",
        "auth enable",
    ] {
        member.etcdctl(words).await.expect("succeeds");
    }
    member.stop(Signal::Terminate).await;

    member.start_serve();
    member.serves().await;
    let read = member.etcdctl("--user ann:word get k1").await.expect("is allowed");
    assert!(read.contains("at the compaction"), "{read}");
    let refused = member.etcdctl("--user ann:word get k6").await.expect_err("is not allowed");
    assert!(refused.contains("permission denied"), "{refused}");
}

#[tokio::test]
#[ignore = "second tier"]
async fn each_conversion_of_one_directory_has_an_archive_of_its_own_and_shows_etcds_ids() {
    let _permit = cluster_permit().await;
    let Some(mut members) = etcd_cluster(1).await else { return };
    let (member, commands) = (&mut members[0], CommandLine::new(PROGRAM));
    let archive = member.path("archive").display().to_string();
    let identity = member.identity().await;
    member.serve_options = format!("--archive {archive}");
    member.stop(Signal::Terminate).await;
    let mut clusters = Vec::new();
    for keys in [3, 1] {
        member.command_in_data_dir("revert-etcd --later-writes discard").await.expect_exit(0);
        member.start_serve();
        member.serves().await;
        assert_eq!(member.identity().await, identity);
        for key in 0..keys {
            member.put_once(&key.to_string(), "").await;
        }
        let status = ["backup", "status", "--endpoints", member.client.url(), "-ojson"];
        let id = commands.run(&status).await.expect_exit(0).json()["cluster_id"].take();
        clusters.push((number(&id).to_string(), keys.to_string()));
        member.stop(Signal::Terminate).await;
    }
    for (id, keys) in clusters {
        let restore = ["restore", "--from", &archive, "--cluster", &id, "--dry-run", "-ojson"];
        assert_eq!(commands.run(&restore).await.expect_exit(0).json()["keys"], keys);
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn later_writes_go_back_to_etcd_in_a_snapshot_and_the_restored_directory_converts_too() {
    let _permit = cluster_permit().await;
    let Some(mut members) = etcd_cluster(1).await else { return };
    let member = &mut members[0];
    member.put_once("from", "etcd").await;
    let file = member.path("saved.db").display().to_string();
    member.etcdctl(&format!("snapshot save {file}")).await.expect("saves");
    member.stop(Signal::Terminate).await;
    // etcd has not run on it yet, and its database may still name the member of the old cluster.
    member.restore(&file).await;
    member.start_serve();
    member.serves().await;
    assert_eq!(member.identity().await.2.len(), 1);

    let revision = member.put_once("from Mainstay", "later").await;
    let pairs = member.pairs(0).await;
    assert_eq!(pairs.as_array().map(Vec::len), Some(2));
    member.etcdctl(&format!("snapshot save {file}")).await.expect("saves");
    member.stop(Signal::Terminate).await;
    member.restore(&file).await;
    member.start_etcd();
    member.serves().await;
    assert_eq!(member.pairs(0).await, pairs);
    assert_eq!(member.put_once("next", "").await, revision + 1);
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_directory_that_is_in_use_or_damaged_is_refused() {
    let _permit = cluster_permit().await;
    let Some(mut members) = etcd_cluster(1).await else { return };
    let member = &mut members[0];
    let database = member.path("data/member/snap/db");
    member.assert_serve_refused("convert", "member/snap/db is locked by a running etcd").await;
    // As while etcd replaces its database.
    fs::rename(&database, member.path("db")).expect("is moved");
    fs::copy(member.path("db"), &database).expect("is copied");
    member.assert_serve_refused("convert", ".wal is locked by a running etcd").await;
    fs::rename(member.path("db"), &database).expect("is moved back");

    member.stop(Signal::Terminate).await;
    member.start_etcd_with("--backend-batch-interval 1h");
    member.serves().await;
    member.put_once("acknowledged", "only in the log").await;
    member.stop(Signal::Kill).await;
    member.start_etcd();
    member.serves().await;
    let pairs = member.pairs(0).await;
    member.stop(Signal::Terminate).await;

    let log = member.path("data/member/wal/0000000000000000-0000000000000000.wal");
    let mut bytes = fs::read(&log).expect("is read");
    bytes.truncate(64 * 1024);
    let value = bytes.windows(15).position(|text| text == b"only in the log").expect("is there");
    bytes[value] ^= 1;
    fs::write(&log, &bytes).expect("is written");
    member.assert_serve_refused("convert", "0.wal cannot be converted: the record at byte").await;
    bytes[value] ^= 1;
    fs::write(&log, &bytes).expect("is written");
    let whole = fs::read(&database).expect("is read");
    fs::write(&database, &whole[..3 * 4096]).expect("is written");
    member.assert_serve_refused("convert", "snap/db cannot be converted: it is cut short").await;
    fs::write(&database, whole).expect("is written");

    member.start_serve();
    member.serves().await;
    assert_eq!(member.pairs(0).await, pairs);
}

/// Clients that go on while members are swapped.
struct Load {
    clients: Vec<Client>,
    /// The acknowledged keys by revision.
    acknowledged: RefCell<BTreeMap<u64, String>>,
    /// The keys of the watched events; the first has revision 2.
    watched: RefCell<Vec<Value>>,
    is_over: Cell<bool>,
}

impl Load {
    async fn write(&self, writer: usize) {
        let mut turn = writer;
        for count in (0..).take_while(|_| !self.is_over.get()) {
            let key = base64(format!("{writer}/{count}"));
            let put = json!({ "key": key });
            let client = &self.clients[turn % self.clients.len()];
            match try_call(client, "kv/put", &put).await {
                Ok(written) => {
                    let revision = number(&written["header"]["revision"]);
                    let before = self.acknowledged.borrow_mut().insert(revision, key);
                    assert_eq!(before, None, "revision {revision} was given twice");
                }
                Err(_unknown) => turn += 1,
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Resumes its watch after each message, on the next member.
    async fn watch(&self) {
        for client in self.clients.iter().cycle().take_while(|_| !self.is_over.get()) {
            let next = self.watched.borrow().len() as u64 + 2;
            for (revision, event) in (next..).zip(events(client, next).await.unwrap_or_default()) {
                assert_eq!(number(&event["kv"]["mod_revision"]), revision, "an event is missing");
                self.watched.borrow_mut().push(event["kv"]["key"].clone());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until more writes were acknowledged and watched.
    async fn goes_on(&self) {
        let count = self.acknowledged.borrow().len() + 30;
        until("writes and their events", async || {
            let (acknowledged, watched) = (self.acknowledged.borrow(), self.watched.borrow().len());
            match acknowledged.keys().nth(count) {
                Some(revision) if watched as u64 + 1 >= *revision => Ok(()),
                _ => Err(format!("{} writes, {watched} events", acknowledged.len())),
            }
        })
        .await;
    }
}

async fn swap(members: &mut [Machine], load: &Load) {
    load.goes_on().await;
    members[0].stop(Signal::Kill).await;
    members[0].start_serve();
    for other in &members[1..] {
        members[0].logs(&format!("at {}: it is still an etcd", other.peer_address)).await;
    }
    assert_eq!(members[0].client.request("GET", "/livez").status().await, 200);
    assert_eq!(members[0].client.request("GET", "/readyz").status().await, 503);
    load.goes_on().await;

    members[1].stop(Signal::Terminate).await;
    members[1].start_serve();
    members[0].logs("was fetched from another member").await;
    members[0].stop(Signal::Kill).await;
    members[0].start_serve();
    members[2].stop(Signal::Terminate).await;
    members[2].start_serve();
    for member in members {
        member.serves().await;
    }
    load.goes_on().await;
    load.is_over.set(true);
}

#[tokio::test]
#[ignore = "second tier"]
async fn three_members_are_swapped_under_load_without_a_lost_write_or_a_missed_event() {
    let _permit = cluster_permit().await;
    let Some(mut members) = etcd_cluster(3).await else { return };
    let mut identities = Vec::new();
    for member in &members {
        let is_published = |found: &Value| found["clientURLs"].is_array();
        let identity = until("the URLs of all members", async || {
            let identity = member.identity().await;
            if identity.2.values().all(is_published) { Ok(identity) } else { Err("some lack") }
        });
        identities.push(identity.await);
    }
    let load = Load {
        clients: members.iter().map(|member| member.client.clone()).collect(),
        acknowledged: RefCell::default(),
        watched: RefCell::default(),
        is_over: Cell::new(false),
    };
    let clients = async { tokio::join!(load.write(0), load.write(1), load.write(2), load.watch()) };
    tokio::join!(Box::pin(swap(&mut members, &load)), Box::pin(clients));

    let (acknowledged, watched) = (load.acknowledged.take(), load.watched.take());
    for (member, identity) in members.iter().zip(identities) {
        assert_eq!(member.identity().await, identity);
        let pairs = member.pairs(0).await;
        let pairs = pairs.as_array().expect("has pairs").iter();
        let keys: BTreeMap<_, _> =
            pairs.map(|it| (number(&it["mod_revision"]), &it["key"])).collect();
        for (revision, key) in &acknowledged {
            assert_eq!(keys.get(revision), Some(&&json!(key)), "an acknowledged write is lost");
        }
        for (revision, key) in (2..).zip(&watched) {
            assert_eq!(keys.get(&revision), Some(&key), "a watched event is not in the store");
        }
    }
}
