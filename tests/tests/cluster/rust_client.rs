//! Tests the Rust client against real nodes: its examples, the discovery of members, and its locks
//! and leases when nodes fail.

use std::{assert_matches, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::try_join_all;
use mainstay_client::{
    Client, ClientOptions, Condition, Consistency, DeleteRequest, Endpoint, ErrorCode, GetRequest,
    LockRequest, PageRequest, PutRequest, QueueError, TxnRequest,
    command::{Delete, KeyRange, Operation, Txn},
};
use mainstay_tests::{Cluster, WAIT_TIMEOUT, until};
use mainstay_world::RealNet;

use crate::PROGRAM;

#[path = "../../../crates/client/examples/discovery.rs"]
#[expect(dead_code, reason = "its main is for people")]
mod discovery;
#[path = "../../../crates/client/examples/election.rs"]
#[expect(dead_code, reason = "its main is for people")]
mod election;
#[path = "../../../crates/client/examples/keys.rs"]
#[expect(dead_code, reason = "its main is for people")]
mod keys;
#[path = "../../../crates/client/examples/lock.rs"]
#[expect(dead_code, reason = "its main is for people")]
mod lock;
#[path = "../../../crates/client/examples/registration.rs"]
#[expect(dead_code, reason = "its main is for people")]
mod registration;

fn endpoints(cluster: &Cluster) -> Vec<Endpoint> {
    let endpoint = |client: &mainstay_tests::Client| client.url().parse().expect("an endpoint");
    cluster.clients().iter().map(endpoint).collect()
}

/// The default options, except that calls and watches last as long as any wait of a test.
pub(crate) fn patient_options(endpoints: Vec<Endpoint>) -> ClientOptions {
    ClientOptions {
        timeout: WAIT_TIMEOUT,
        watch_patience: WAIT_TIMEOUT,
        ..ClientOptions::new(endpoints)
    }
}

fn client(endpoints: Vec<Endpoint>) -> Client {
    Client::new(Arc::new(RealNet), patient_options(endpoints))
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_examples_run() {
    let cluster = Cluster::three(PROGRAM).await;
    keys::run(endpoints(&cluster)).await.expect("keys");
    lock::run(endpoints(&cluster)).await.expect("lock");
    election::run(endpoints(&cluster)).await.expect("election");
    registration::run(endpoints(&cluster)).await.expect("registration");
    discovery::run(endpoints(&cluster)).await.expect("discovery");
}

#[tokio::test]
async fn a_holder_learns_that_its_key_was_deleted_and_a_free_lock_needs_no_patience() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = client(endpoints(&cluster));
    let (ttl, patience) = (Duration::from_secs(600), Some(Duration::ZERO));
    let request = LockRequest { ttl, patience, ..LockRequest::new("jobs") };
    let lock = client.lock(request.clone()).await.expect("it is free");
    assert_matches!(client.lock(request.clone()).await, Err(QueueError::Taken { .. }));
    let refused = client.semaphore(request, 2).await;
    assert_matches!(refused, Err(QueueError::Call(it)) if it.has_code(ErrorCode::LimitDiffers));
    let create = PutRequest { condition: Some(Condition::Absent), ..PutRequest::new("k", "") };
    lock.put(create.clone()).await.expect("is created");
    let again = lock.put(create).await;
    assert_matches!(again, Err(QueueError::Call(it)) if it.has_code(ErrorCode::Exists));

    assert!(lock.is_sure());
    client.delete(DeleteRequest::new(lock.key().clone())).await.expect("is deleted");
    tokio::time::timeout(WAIT_TIMEOUT, lock.lost()).await.expect("it is told");
    assert!(!lock.is_sure());
}

#[tokio::test]
async fn concurrent_calls_share_requests_and_get_the_results_that_they_would_get_alone() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = client(endpoints(&cluster));
    // More than one session has room for.
    let key = |number: usize| Bytes::from([b"\xff\x00", number.to_string().as_bytes()].concat());
    let value = |number: usize| {
        Bytes::from(vec![b'v'; if number % 500 == 7 { 100_000 } else { number % 9 }])
    };
    let puts = (0..1_200).map(|number| client.put(PutRequest::new(key(number), value(number))));
    let written = try_join_all(puts).await.expect("all are written");
    let gets = (0..1_201).map(|number| client.get(GetRequest::new(key(number))));
    let mut found = try_join_all(gets).await.expect("all are read");
    assert_eq!(found.pop().expect("a result").value, None);
    for (number, (written, found)) in written.iter().zip(found).enumerate() {
        let pair = found.value.expect("it exists");
        assert_eq!(
            (pair.value, pair.version, pair.mod_revision),
            (value(number), 1, written.value.revision)
        );
        assert_eq!(
            (written.header.revision, found.header.member_id),
            (pair.mod_revision, written.header.member_id)
        );
    }

    let lease = client.lease_grant(600_000, 0).await.expect("is granted").value;
    let (guarded, deletion) = (
        client.guarded_by(b"jobs", 2),
        Delete { range: KeyRange::key(key(2)), want_previous: true },
    );
    let txn = Txn {
        compares: Vec::new(),
        success: vec![Operation::Delete(deletion)],
        failure: Vec::new(),
    };
    let (_alone, exists, deleted, unguarded, ran, stale, _alone_too, renewed, ended) = tokio::join!(
        client.get("first"),
        client
            .put(PutRequest { condition: Some(Condition::Absent), ..PutRequest::new(key(0), "") }),
        client.delete(DeleteRequest::new(key(1))),
        guarded.delete(DeleteRequest::new(key(3))),
        client.txn(TxnRequest::new(txn)),
        client.get(GetRequest { consistency: Consistency::Stale, ..GetRequest::new(key(4)) }),
        client.lease_keep_alive(lease.id),
        client.lease_keep_alive(lease.id),
        client.lease_keep_alive(7),
    );
    assert_matches!(exists, Err(it) if it.has_code(ErrorCode::Exists));
    assert_matches!(deleted, Ok(it) if it.value.deleted == 1);
    assert_matches!(unguarded, Err(it) if it.has_code(ErrorCode::LockNotHeld));
    assert_matches!(ran, Ok(it) if it.value.outcome.operations.len() == 1);
    assert_matches!(stale, Ok(it) if it.header.staleness.is_some());
    assert_matches!(renewed, Ok(it) if it.value == lease);
    assert_matches!(ended, Err(it) if it.has_code(ErrorCode::LeaseNotFound));
    let metrics = cluster[0].client().request("GET", "/metrics").response().await.text();
    assert!(metrics.contains(r#"route="/v1/batch",method="POST",status="200""#), "{metrics}");
}

/// The empty name does not fit into a path, so it goes into the query.
#[tokio::test]
#[ignore = "second tier"]
async fn a_waiter_for_the_lock_with_the_empty_name_holds_only_after_the_holder() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = client(endpoints(&cluster));
    let request = LockRequest { ttl: Duration::from_secs(600), ..LockRequest::new("") };
    let first = client.lock(request.clone()).await.expect("it is free");
    let impatient = LockRequest { patience: Some(Duration::ZERO), ..request.clone() };
    assert_matches!(client.lock(impatient).await, Err(QueueError::Taken { .. }));
    let token = first.fencing_token();
    let release = async {
        until("a waiter", async || {
            let page =
                cluster[0].client().request("GET", "/v1/kv?prefix=/").response().await.json();
            if page["pairs"][1].is_object() { Ok(()) } else { Err(page.to_string()) }
        })
        .await;
        first.release().await.expect("is released");
    };
    let (second, ()) = tokio::join!(client.lock(request), release);
    assert!(second.expect("it is handed over").fencing_token() > token);
}

#[tokio::test]
async fn a_cache_says_that_it_is_not_current_during_an_outage_and_catches_up() {
    let mut cluster = Cluster::one(PROGRAM).await;
    let client = client(endpoints(&cluster));
    client.put(PutRequest::new("c/old", "1")).await.expect("is written");
    let cache = client.cache("c/").await.expect("is read");
    assert!(cache.is_current() && cache.get("c/old").is_some());
    cluster[0].kill().await;
    until("the outage", async || (!cache.is_current()).ok_or("is current")).await;
    cluster.start(0);
    cluster.serves().await;
    cluster[0].client().delete("c/old").response().await.expect_status(200);
    let revision = cluster[0].client().put("c/new", "2").response().await.revision();
    until("the changes", async || (cache.revision() >= revision).ok_or("behind")).await;
    let keys: Vec<_> = cache.pairs().into_iter().map(|pair| pair.key).collect();
    assert!(cache.is_current() && keys == ["c/new"], "{keys:?}");
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_client_that_knows_one_node_learns_the_others_and_survives_its_death() {
    let mut cluster = Cluster::three(PROGRAM).await;
    let all = endpoints(&cluster);
    let leader = cluster.leader().await;
    let known = cluster.others(leader)[0];
    let client = client(vec![all[known].clone()]);
    until("the members", async || {
        client.put(PutRequest::new("k", "before")).await.map_err(|error| format!("{error:?}"))?;
        match client.endpoints() {
            learnt if learnt.len() == 3 => Ok(()),
            learnt => Err(format!("{learnt:?}")),
        }
    })
    .await;
    assert_eq!(client.endpoints()[0], all[known], "what it was given comes first");
    // The client now prefers the leader, whose id is in the header of the response.
    until("a read at the leader", async || {
        let leader = cluster[cluster.leader().await].client();
        let id = leader.request("GET", "/v1/cluster").response().await.number("Mainstay-Member-Id");
        let responder = client.get("k").await.expect("read").header.member_id;
        (responder == id).ok_or(responder)
    })
    .await;

    cluster[known].kill().await;
    client.put(PutRequest::new("k", "without it")).await.expect("the others are known");
    // The leader is killed, too, after the first node is back.
    cluster.start(known);
    cluster.serves().await;
    let leader = cluster.leader().await;
    cluster[leader].kill().await;
    until("a write at the next leader", async || {
        let written = client.put(PutRequest::new("k", "after")).await;
        written.map(|_written| ()).map_err(|error| format!("{error:?}"))
    })
    .await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_lock_is_kept_across_leader_changes_and_lost_with_its_lease() {
    let mut cluster = Cluster::three(PROGRAM).await;
    let client = client(endpoints(&cluster));
    let wanted = LockRequest { ttl: Duration::from_secs(600), ..LockRequest::new("jobs") };
    let held = client.lock(wanted.clone()).await.expect("nobody holds it");
    let leader = cluster.leader().await;
    cluster[leader].kill().await;
    cluster.leader().await;
    let impatient = LockRequest { patience: Some(Duration::from_millis(200)), ..wanted.clone() };
    let refused = client.lock(impatient).await.expect_err("it is held");
    assert_matches!(refused, QueueError::Taken { .. });
    held.put(PutRequest::new("work", "1")).await.expect("it is held still");
    assert!(held.is_sure());
    cluster.start(leader);
    cluster.serves().await;

    // The lease of the lock is revoked: the holder is notified and stops writing, and the next
    // client gets the lock.
    let next = tokio::spawn({
        let (client, wanted) = (client.clone(), wanted.clone());
        async move { client.lock(wanted).await }
    });
    client.lease_revoke(held.lease()).await.expect("revoked");
    let next = next.await.expect("does not panic").expect("it is free");
    assert!(next.fencing_token() > held.fencing_token());
    let refused = held.put(PutRequest::new("work", "2")).await.expect_err("it is lost");
    assert_matches!(refused, QueueError::Lost);
    tokio::time::timeout(WAIT_TIMEOUT, held.lost()).await.expect("it is told");
    next.put(PutRequest::new("work", "3")).await.expect("it is held");
    // A dropped lock is released at once, before its lease expires.
    drop(next);
    let last = client.lock(LockRequest { patience: Some(WAIT_TIMEOUT), ..wanted }).await;
    last.expect("it was given back").release().await.expect("released");
    let value = client.get("work").await.expect("read").value.expect("there").value;
    assert_eq!(value, "3");
}

#[tokio::test]
#[ignore = "second tier"]
async fn binary_keys_are_never_taken_for_text_and_all_keys_need_a_forced_client() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = client(endpoints(&cluster));
    client.put(PutRequest::new("app/a", "1")).await.expect("writes");
    let delete = |prefix: &'static [u8]| {
        let delete = Delete { range: KeyRange::prefix(prefix.into()), want_previous: false };
        let success = vec![Operation::Delete(delete)];
        TxnRequest::new(Txn { compares: Vec::new(), success, failure: Vec::new() })
    };
    // In base64, these bytes are `app/`.
    let binary = b"j\x9a\x7f";
    client.txn(delete(binary)).await.expect("is not taken for text");
    let page = PageRequest { prefix: binary[..].into(), ..PageRequest::default() };
    client.page(&page).await.expect("is not taken for text");

    let refused = client.txn(delete(b"")).await.expect_err("is not forced");
    assert!(refused.has_code(ErrorCode::BadRequest), "{refused}");
    assert_eq!(cluster[0].client().pairs("app/").await.len(), 1);
    client.forced().txn(delete(b"")).await.expect("is forced");
    assert!(cluster[0].client().pairs("").await.is_empty());
}
