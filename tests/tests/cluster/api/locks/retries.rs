//! Requests for locks that are repeated, or whose client or node goes.

use mainstay_tests::{Client, Cluster, Response, Signal};

use super::{acquire, has_waiters, release, state, text};
use crate::PROGRAM;

const WAITING: &str = "jobs?ttl_ms=600000&wait_ms=600000";

async fn with_key(client: &Client, name_and_query: &str, key: &str) -> Response {
    client.request("PUT", &format!("/v1/locks/{name_and_query}")).key(key).response().await
}

/// Sends a request, and hangs up when it waits.
async fn hang_up(client: &Client, request: impl Future<Output = Response>) {
    tokio::select! {
        response = request => panic!("it does not wait: {}", response.text()),
        () = has_waiters(client, "jobs", 1) => {}
    }
}

async fn lease(client: &Client, id: &str) -> Response {
    client.request("GET", &format!("/v1/leases/{id}")).response().await
}

#[tokio::test]
async fn one_idempotency_key_is_one_acquisition() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client();
    let own = format!("lease={}", client.grant_lease(600_000).await);
    for (lease_query, key) in [(own.as_str(), "own"), ("ttl_ms=600000", "new")] {
        let waiting = format!("jobs?{lease_query}&wait_ms=600000");
        let holder = text(&acquire(client, "jobs?ttl_ms=600000").await, "token");
        hang_up(client, with_key(client, &waiting, key)).await;
        release(client, "jobs", &holder).await.expect_status(200);

        let kept = state(client, "jobs").await["holders"][0]["token"].take();
        let granted = with_key(client, &waiting, key).await;
        let token = text(&granted, "token");
        assert_eq!((kept.as_str(), granted.header("mainstay-repeated")), (Some(&*token), "true"));
        let ttl_ms = granted.json()["ttl_ms"].as_u64().expect("is a number");
        assert!((1..=600_000).contains(&ttl_ms), "{ttl_ms}");

        let revision = release(client, "jobs", &token).await.revision();
        with_key(client, &waiting, key).await.expect_problem(409, "acquisition_ended");
        assert_eq!(state(client, "jobs").await["revision"], revision.to_string());
        lease(client, &text(&granted, "lease")).await.expect_status(200);
    }
}

#[tokio::test]
async fn a_key_that_was_refused_asks_again_at_any_node_and_also_releases() {
    let cluster = Cluster::three(PROGRAM).await;
    let clients = cluster.clients();
    let own = format!("lease={}", clients[0].grant_lease(600_000).await);
    for (lease_query, key) in [(own.as_str(), "own"), ("ttl_ms=600000", "new")] {
        let target = format!("jobs?{lease_query}");
        let holder = text(&acquire(&clients[0], "jobs?ttl_ms=600000").await, "token");
        for client in &clients {
            with_key(client, &target, key).await.expect_problem(409, "held");
        }
        release(&clients[0], "jobs", &holder).await.expect_status(200);

        let token = text(&with_key(&clients[0], &target, key).await, "token");
        assert_eq!(text(&with_key(&clients[1], &target, key).await, "token"), token);
        for (client, is_repeated) in clients.iter().zip(["", "true", "true"]) {
            let request = client.request("DELETE", &format!("/v1/locks/jobs?token={token}"));
            let released = request.key(key).until_available().await;
            assert_eq!((released.status, released.header("mainstay-repeated")), (200, is_repeated));
        }
        with_key(&clients[2], &target, key).await.expect_problem(409, "acquisition_ended");
    }
}

#[tokio::test]
async fn a_waiter_that_cannot_know_its_lease_leaves_when_it_hangs_up_or_its_node_stops() {
    let mut cluster = Cluster::one(PROGRAM).await;
    let client = &cluster[0].client().clone();
    let holder = acquire(client, "jobs?ttl_ms=600000").await;
    let only_lease = serde_json::json!([text(&holder, "lease")]);
    let leases = async || {
        client.request("GET", "/v1/leases").until_available().await.json()["leases"].take()
    };
    hang_up(client, acquire(client, WAITING)).await;
    has_waiters(client, "jobs", 0).await;
    assert_eq!(leases().await, only_lease);
    let metrics = client.request("GET", "/metrics").response().await.text();
    for line in ["holders 1", "waiters 0", "wait_seconds_count{outcome=\"abandoned\"} 1"] {
        assert!(metrics.contains(&format!("\nmainstay_lock_{line}\n")), "{line}");
    }

    let (ended, ()) = tokio::join!(acquire(client, WAITING), async {
        has_waiters(client, "jobs", 1).await;
        cluster[0].signal(Signal::Terminate);
    });
    ended.expect_problem(503, "shutting_down");
    assert_eq!(ended.json()["took_effect"], "no");
    cluster[0].ended().await;
    cluster.start(0);
    cluster.serves().await;
    assert_eq!(leases().await, only_lease);
}

#[tokio::test]
async fn such_a_waiter_gets_its_time_to_live_only_with_the_lock() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client();
    let holder = text(&acquire(client, "jobs?ttl_ms=600000").await, "token");
    let (granted, ()) = tokio::join!(acquire(client, WAITING), async {
        has_waiters(client, "jobs", 1).await;
        let pairs = client.pairs("jobs/").await;
        let waiter = pairs.iter().find(|pair| pair["create_revision"] != holder.as_str());
        let id = waiter.and_then(|pair| pair["lease"].as_str()).expect("it has a lease");
        assert_eq!(lease(client, id).await.json()["ttl_ms"], 5_000);
        release(client, "jobs", &holder).await.expect_status(200);
    });
    assert_eq!(granted.json()["ttl_ms"], 600_000);
    assert_eq!(lease(client, &text(&granted, "lease")).await.json()["ttl_ms"], 600_000);
}
