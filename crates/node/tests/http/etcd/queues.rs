//! Locks that the server waits for. The conformance suite has the elections.

use std::time::Duration;

use mainstay_etcd_protocol::{
    etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest},
    v3lockpb::{LockRequest, UnlockRequest},
};
use mainstay_world::{Instant, test_support::WAIT_TIMEOUT};
use tonic::Code;

use super::{Api, bytes, from, refused};
use crate::harness::with_node;

async fn grant(api: &mut Api, id: i64) {
    let grant = LeaseGrantRequest { ttl: 600, id };
    api.lease.lease_grant(grant).await.expect("is granted");
}

fn lock(lease: i64) -> LockRequest {
    LockRequest { name: bytes("door"), lease }
}

#[test]
fn a_lock_has_one_owner_and_passes_to_the_longest_waiter() {
    with_node(async |node| {
        let mut api = Api::of(&node);
        for id in [1, 2, 3] {
            grant(&mut api, id).await;
        }
        let first = api.lock.lock(lock(1)).await.expect("is free").into_inner();
        assert_eq!(first.key, "door/1");
        // Locking again with the same lease succeeds at once.
        assert_eq!(api.lock.lock(lock(1)).await.expect("is held").into_inner().key, first.key);
        let mut other = api.clone();
        let second = mainstay_world::spawn(async move { other.lock.lock(lock(2)).await });
        until_keys(&mut api, 2).await;
        let mut other = api.clone();
        let third = mainstay_world::spawn(async move { other.lock.lock(lock(3)).await });
        until_keys(&mut api, 3).await;
        assert!(!second.is_finished() && !third.is_finished());
        api.lock.unlock(UnlockRequest { key: first.key }).await.expect("is let go");
        let second = second.await.expect("ends").expect("is next").into_inner();
        assert_eq!(second.key, "door/2");
        assert!(!third.is_finished());
        // Revoking the lease releases the lock, too.
        api.lease.lease_revoke(LeaseRevokeRequest { id: 2 }).await.expect("is ended");
        let third = third.await.expect("ends").expect("is next").into_inner();
        assert_eq!(third.key, "door/3");
        node
    });
}

#[test]
fn a_client_that_stops_waiting_for_a_lock_leaves_the_queue() {
    with_node(async |node| {
        let mut api = Api::of(&node);
        for id in [1, 2] {
            grant(&mut api, id).await;
        }
        api.lock.lock(lock(1)).await.expect("is free");
        let mut other = api.clone();
        let second = mainstay_world::spawn(async move { other.lock.lock(lock(2)).await });
        until_keys(&mut api, 2).await;
        second.abort();
        until_keys(&mut api, 1).await;
        // A client whose lease ends while it waits gets an error.
        let mut other = api.clone();
        let second = mainstay_world::spawn(async move { other.lock.lock(lock(2)).await });
        until_keys(&mut api, 2).await;
        api.lease.lease_revoke(LeaseRevokeRequest { id: 2 }).await.expect("is ended");
        api.lease.lease_revoke(LeaseRevokeRequest { id: 1 }).await.expect("is ended");
        let (code, text) = refused(second.await.expect("ends"));
        assert_eq!((code, &text[..]), (Code::Unknown, "mutex: session is expired"));
        node
    });
}

#[test]
fn waiting_for_a_lock_ends_at_the_clients_deadline() {
    with_node(async |node| {
        let mut api = Api::of(&node);
        for id in [1, 2] {
            grant(&mut api, id).await;
        }
        api.lock.lock(lock(1)).await.expect("is free");
        let began = Instant::now();
        let headers = [("grpc-timeout", "300m")];
        let body = r#"{"name":"ZG9vcg==","lease":"2"}"#;
        let response = node.send("POST", "/v3/lock/lock", &headers, body).await;
        assert_eq!((response.status.as_u16(), response.json()["code"].as_i64()), (504, Some(4)));
        assert!(began.elapsed() >= Duration::from_millis(300));
        // Its place in the queue is free again.
        until_keys(&mut api, 1).await;
        // A stream with a deadline sends its messages, and ends at the deadline at the latest.
        let body = r#"{"ID":"1"}"#;
        let kept = node.send("POST", "/v3/lease/keepalive", &[("grpc-timeout", "1H")], body).await;
        assert_eq!(kept.json()["result"]["TTL"], "600");
        let body = r#"{"create_request":{"key":"YQ=="}}"#;
        let watched = node.send("POST", "/v3/watch", &headers, body).await;
        let text = String::from_utf8(watched.body.to_vec()).expect("is text");
        let last = text.lines().last().expect("there is one");
        assert!(last.contains("context deadline exceeded"), "{text}");
        node
    });
}

/// Waits until there are `count` keys.
async fn until_keys(api: &mut Api, count: i64) {
    let waited = mainstay_world::timeout(WAIT_TIMEOUT, async {
        while api.kv.range(from("\0")).await.expect("is read").into_inner().count != count {
            mainstay_world::sleep(Duration::from_millis(5)).await;
        }
    });
    assert!(waited.await.is_ok(), "waited in vain for {count} keys");
}
