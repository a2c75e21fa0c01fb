//! Tests for retried writes whose first response was lost: each takes effect once.

use std::time::Duration;

use mainstay_tests::{Client, Cluster, Request, Response, until};
use tokio::task::JoinSet;

use crate::PROGRAM;

/// The number of writes in progress when the leader is killed.
const WRITES: u64 = 48;

/// Retries a write on one node after the other until it succeeds.
async fn repeated(clients: &[Client], request: impl Fn(&Client) -> Request) -> Response {
    until("a response to a repeated write", async || {
        let mut last = String::new();
        for client in clients {
            match request(client).within(Duration::from_secs(6)).send().await {
                Ok(response) if response.status == 200 => return Ok(response),
                Ok(response) => {
                    let problem = response.problem();
                    let status = response.status;
                    assert!(matches!(status, 429 | 503 | 504), "{status}: {problem:?}");
                    last = response.text();
                }
                Err(error) => last = error.to_string(),
            }
        }
        Err(last)
    })
    .await
}

/// Sends `WRITES` requests to all nodes concurrently, kills the leader meanwhile, retries each
/// request until it is served, and then repeats it on every node.
async fn writes_survive_a_leader_change(
    cluster: &mut Cluster,
    request: impl Fn(&Client, u64) -> Request,
) {
    let leader = cluster.leader().await;
    let clients = cluster.clients();
    let mut on_their_way = JoinSet::new();
    for (number, client) in (1..=WRITES).zip(clients.iter().cycle()) {
        on_their_way.spawn(request(client, number).within(Duration::from_secs(6)).send());
    }
    // After the first response, the others are in progress.
    let responded = on_their_way.join_next().await.expect("there are writes");
    responded.expect("sending does not panic").expect("all nodes are there");
    cluster[leader].kill().await;
    on_their_way.join_all().await;

    let survivors: Vec<_> =
        cluster.others(leader).into_iter().map(|at| cluster[at].client().clone()).collect();
    let mut first = Vec::new();
    for number in 1..=WRITES {
        first.push(repeated(&survivors, |client| request(client, number)).await);
    }
    let is_repeated = |response: &Response| response.header("Mainstay-Repeated") == "true";
    assert!(first.iter().any(is_repeated), "no write was on its way when the leader died");

    cluster.start(leader);
    cluster.serves().await;
    for (number, first) in (1..=WRITES).zip(&first) {
        for client in &clients {
            let again = request(client, number).response().await;
            assert!(is_repeated(again.expect_status(200)), "it does not say so: {}", again.text());
            assert_eq!(again.text(), first.text(), "the same write, another response");
        }
        let read = clients[leader].get(&format!("once/{number}")).response().await;
        assert_eq!(read.expect_status(200).number("Mainstay-Version"), 1, "applied twice");
        assert_eq!(read.number("Mainstay-Mod-Revision"), first.revision());
    }
}

#[tokio::test]
async fn a_keyed_write_repeated_across_a_leader_change_takes_effect_once() {
    let mut cluster = Cluster::three(PROGRAM).await;
    writes_survive_a_leader_change(&mut cluster, |client, number| {
        client.put(&format!("once/{number}"), number.to_string()).key(&format!("key-{number}"))
    })
    .await;
}

#[tokio::test]
async fn a_session_write_repeated_across_a_leader_change_takes_effect_once() {
    let mut cluster = Cluster::three(PROGRAM).await;
    let opened = cluster[0].client().request("POST", "/v1/sessions").response().await;
    let session = opened.expect_status(200).json()["session"].as_str().expect("an id").to_owned();
    let put = |client: &Client, number: u64| {
        client.put(&format!("once/{number}"), number.to_string()).session(&session, number)
    };
    // The header keeps the lowest awaited number at 1, so that the store must not discard any
    // outcome.
    writes_survive_a_leader_change(&mut cluster, |client, number| {
        put(client, number).header("Mainstay-Session-Lowest-Awaited", "1")
    })
    .await;
    // Without the header, the client no longer awaits older writes, so their outcomes are
    // discarded. A repetition must be refused and not be applied as a new write.
    put(cluster[0].client(), WRITES + 1).response().await.expect_status(200);
    put(cluster[1].client(), 1).response().await.expect_problem(400, "session_number");
    let read = cluster[2].client().get("once/1").response().await;
    assert_eq!(read.expect_status(200).number("Mainstay-Version"), 1);
}

#[tokio::test]
async fn a_retry_gets_the_original_refusal_and_an_idempotency_key_cannot_be_reused() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client();
    client.put("k", "1").response().await.expect_status(200);
    let create = || client.put("k", "2").header("If-None-Match", "*").key("create");
    let first = create().response().await;
    assert_eq!(first.expect_problem(409, "exists").took_effect, "no");
    client.delete("k").response().await.expect_status(200);
    // The condition would hold now, but the outcome of the first attempt is returned.
    let again = create().response().await;
    again.expect_problem(409, "exists");
    assert_eq!(again.header("Mainstay-Repeated"), "true");
    client.get("k").response().await.expect_problem(404, "not_found");

    let other = client.put("k", "3").key("create").response().await;
    assert_eq!(other.expect_problem(422, "key_reused").took_effect, "no");
    client.get("k").response().await.expect_problem(404, "not_found");
}
