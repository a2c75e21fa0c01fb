//! Tests the routes for locks, elections and semaphores, and writes that a lock guards.

mod names;
mod retries;

use mainstay_tests::{Client, Cluster, Response, base64, until};
use serde_json::{Value, json};

use crate::PROGRAM;

async fn acquire(client: &Client, name_and_query: &str) -> Response {
    client.request("PUT", &format!("/v1/locks/{name_and_query}")).response().await
}

async fn release(client: &Client, name: &str, token: &str) -> Response {
    client.request("DELETE", &format!("/v1/locks/{name}?token={token}")).response().await
}

async fn state(client: &Client, name_and_query: &str) -> Value {
    let read = client.request("GET", &format!("/v1/locks/{name_and_query}")).response().await;
    read.expect_status(200).json()
}

async fn has_waiters(client: &Client, name: &str, count: u32) {
    until("the waiters", async || {
        let state = state(client, name).await;
        if state["waiting"] == count.to_string().as_str() { Ok(()) } else { Err(state.to_string()) }
    })
    .await;
}

fn text(response: &Response, field: &str) -> String {
    response.expect_status(200).json()[field].as_str().expect("is text").to_owned()
}

#[tokio::test]
async fn a_lock_has_one_holder_whose_token_guards_writes_until_it_is_released() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client();
    let first =
        client.request("PUT", "/v1/locks/a/jobs?ttl_ms=600000").body("ann").response().await;
    let token = text(&first, "token");
    let refused = acquire(client, "a/jobs?ttl_ms=600000").await;
    refused.expect_problem(409, "held");
    assert_eq!(refused.json()["holders"][0]["value"], base64("ann"));
    let listed = client.request("GET", "/v1/locks?prefix=a/").response().await.json();
    assert_eq!(listed["locks"][0]["holders"][0]["token"], token.as_str());
    let leases = client.request("GET", "/v1/leases").response().await.json();
    assert_eq!(leases["leases"], json!([text(&first, "lease")]), "a refusal leaves no lease");

    let guard = format!("a/jobs; token={token}");
    let put = || client.put("result", "done").header("Mainstay-If-Lock", &guard);
    let delete = json!({"success": [{"delete": {"key": base64("result")}}]});
    let txn = || client.post("/v1/txn", &delete).header("Mainstay-If-Lock", &guard);
    put().key("once").response().await.expect_status(200);
    put().header("If-None-Match", "*").response().await.expect_problem(409, "exists");
    assert_eq!(txn().response().await.json()["succeeded"], true);
    let ignored =
        client.post("/v1/leases", &json!({"ttl_ms": 1})).header("Mainstay-If-Lock", &guard);
    ignored.response().await.expect_problem(400, "bad_header");

    release(client, "a/jobs", &token).await.expect_status(200);
    let next = text(&acquire(client, "a/jobs?ttl_ms=600000").await, "token");
    let number = |token: &str| token.parse::<u64>().expect("a token is a number");
    assert!(number(&next) > number(&token), "{next} follows {token}");
    release(client, "a/jobs", &token).await.expect_problem(412, "lock_not_held");
    for late in [put(), put().key("new"), txn()] {
        late.response().await.expect_problem(412, "lock_not_held");
    }
    assert_eq!(put().key("once").response().await.header("mainstay-repeated"), "true");
    client.get("result").response().await.expect_status(404);
}

#[tokio::test]
#[ignore = "second tier"]
async fn waiters_keep_their_places_and_learn_at_once_that_their_lease_has_ended() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client();
    let holder = text(&acquire(client, "jobs?ttl_ms=600000").await, "token");
    let (early, revoked) = (client.grant_lease(600_000).await, client.grant_lease(600_000).await);
    let wait =
        async |lease: &str| acquire(client, &format!("jobs?lease={lease}&wait_ms=60000")).await;
    tokio::select! {
        response = wait(&early) => panic!("it does not wait: {}", response.text()),
        () = has_waiters(client, "jobs", 1) => {}
    }
    let (ended, ()) = tokio::join!(wait(&revoked), async {
        has_waiters(client, "jobs", 2).await;
        client.request("DELETE", &format!("/v1/leases/{revoked}")).response().await;
    });
    ended.expect_problem(404, "lease_not_found");
    wait(&revoked).await.expect_problem(404, "lease_not_found");
    // It leaves the queue when it has waited in vain.
    let late = acquire(client, "jobs?ttl_ms=600000&wait_ms=100").await;
    late.expect_problem(409, "held");
    assert_eq!(late.json()["waiting"], "1");

    let waiter =
        client.pairs("jobs/").await.into_iter().find(|pair| pair["lease"] == early.as_str());
    let token = waiter.expect("it waits")["create_revision"].as_str().expect("is text").to_owned();
    let guarded =
        client.put("result", "").header("Mainstay-If-Lock", &format!("jobs; token={token}"));
    guarded.response().await.expect_problem(412, "lock_not_held");
    let observing = format!("jobs?after={}", late.json()["revision"].as_str().expect("is text"));
    let (observed, _released) =
        tokio::join!(state(client, &observing), release(client, "jobs", &holder));
    assert_eq!(observed["holders"][0]["token"], token.as_str());
    assert_eq!(text(&wait(&early).await, "token"), token);
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_semaphore_keeps_its_limit_and_shares_its_queue_with_clients_of_etcd() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client();
    let mut tokens = Vec::new();
    for _holder in 0..2 {
        tokens.push(text(&acquire(client, "pool?ttl_ms=600000&limit=2").await, "token"));
        let other =
            client.request("PUT", "/v1/locks/pool?ttl_ms=600000&limit=3").key(&tokens.concat());
        other.response().await.expect_problem(409, "limit_differs");
    }
    acquire(client, "pool?ttl_ms=600000&limit=2").await.expect_problem(409, "held");
    for other in ["pool?ttl_ms=600000&wait_ms=60000", "pool?ttl_ms=600000&limit=3"] {
        acquire(client, other).await.expect_problem(409, "limit_differs");
    }
    let of_etcd = client.post("/v3/lock/lock", &json!({"name": base64("pool")})).response();
    let (locked, ()) = tokio::join!(of_etcd, async {
        has_waiters(client, "pool", 1).await;
        release(client, "pool", &tokens[0]).await.expect_status(200);
        assert_eq!(state(client, "pool").await["waiting"], "1", "it holds only alone");
        release(client, "pool", &tokens[1]).await.expect_status(200);
    });
    assert_eq!(state(client, "pool").await["holders"][0]["key"], text(&locked, "key").as_str());
    acquire(client, "pool?ttl_ms=600000").await.expect_problem(409, "held");
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_plain_key_is_named_and_a_dry_run_or_a_bad_request_changes_nothing() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client();
    let revision = client.put("app/colour", "green").response().await.revision();
    let blocked = acquire(client, "app?ttl_ms=600000&wait_ms=60000").await;
    blocked.expect_problem(409, "lock_blocked");
    assert!(blocked.text().contains("app/colour"), "{}", blocked.text());
    let found = state(client, "app").await;
    assert_eq!(
        (&found["blocked_by"], &found["holders"]),
        (&json!(base64("app/colour")), &json!([]))
    );
    let listed = client.request("GET", "/v1/locks").response().await.json();
    assert_eq!(listed["locks"][0], found, "it is listed, although nobody waits");
    for query in ["", "?lease=1&ttl_ms=1", "?ttl_ms=1&limit=0", "?lease_id=1"] {
        acquire(client, &format!("jobs{query}")).await.expect_problem(400, "bad_parameter");
    }
    assert_eq!(acquire(client, "jobs?ttl_ms=1000&dry_run=true").await.json()["dry_run"], true);
    assert_eq!(state(client, "jobs").await["revision"], revision.to_string());
}

#[tokio::test]
#[ignore = "second tier"]
async fn new_clusters_choose_different_lease_ids() {
    let mut ids = Vec::new();
    for _cluster in 0..2 {
        ids.push(Cluster::one(PROGRAM).await[0].client().grant_lease(1_000).await);
    }
    assert_ne!(ids[0], ids[1]);
}

mod long_run {
    use super::*;

    /// The node must renew the lease of two seconds in time.
    #[tokio::test]
    #[ignore = "long run"]
    async fn a_waiter_outwaits_the_time_to_live_of_the_lease_that_the_node_granted_for_it() {
        let cluster = Cluster::one(PROGRAM).await;
        let client = cluster[0].client();
        acquire(client, "jobs?ttl_ms=600000").await.expect_status(200);
        acquire(client, "jobs?ttl_ms=2000&wait_ms=3000").await.expect_problem(409, "held");
    }
}

#[tokio::test]
async fn a_check_with_an_empty_token_does_not_say_that_the_lock_is_held() {
    let cluster = Cluster::one(PROGRAM).await;
    let check = cluster[0].client().request("GET", "/v1/locks/jobs?token=");
    check.response().await.expect_problem(400, "bad_parameter");
}

#[tokio::test]
async fn a_list_that_has_no_room_for_a_blocked_lock_says_that_there_are_more() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client();
    acquire(client, "held?ttl_ms=600000").await.expect_status(200);
    client.put("plain/colour", "green").response().await.expect_status(200);
    acquire(client, "plain?ttl_ms=600000").await.expect_problem(409, "lock_blocked");
    for (limit, more) in [(1, true), (2, false)] {
        let path = format!("/v1/locks?limit={limit}");
        let listed = client.request("GET", &path).response().await.json();
        let count = listed["locks"].as_array().map(Vec::len);
        assert_eq!((count, &listed["more"]), (Some(limit), &json!(more)), "{listed}");
    }
}
