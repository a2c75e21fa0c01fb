//! Concurrent calls share requests, and each keeps its own deadline, retries and error.

use std::{assert_matches, sync::Arc, time::Duration};

use mainstay_client::{
    CallError, Client, ClientOptions, ErrorCode, Failure, PutRequest, Response, TookEffect,
    Written, fresh_key,
};
use mainstay_world::{Instant, JoinHandle, sleep, spawn};
use serde_json::Value;

use crate::scripted_node::{MemoryNet, Node, Reply, Seen, client, json, options, problem};

type Put = JoinHandle<Result<Response<Written>, CallError>>;

const MOMENT: Duration = Duration::from_millis(1);

fn start(client: &Client, request: PutRequest) -> Put {
    let client = client.clone();
    spawn(async move { client.put(request).await })
}

fn put(client: &Client, key: &'static str) -> Put {
    start(client, PutRequest::new(key, "v"))
}

/// Starts a call that takes the first reply of the script, so that later calls are not alone.
async fn occupy(client: &Client) {
    put(client, "first");
    sleep(MOMENT).await;
}

async fn result(put: Put) -> Result<Response<Written>, CallError> {
    put.await.expect("the task ends")
}

fn written(index: usize, revision: u64) -> String {
    format!(r#"{{"index":{index},"revision":"{revision}","put":{{"created":true}}}}"#) + "\n"
}

fn operations(seen: &Seen) -> Vec<Value> {
    assert!(seen.line.starts_with("POST /v1/batch"), "{seen:?}");
    let batch: Value = serde_json::from_str(&seen.body).expect("is JSON");
    batch["operations"].as_array().expect("a list").clone()
}

#[tokio::test(start_paused = true)]
async fn calls_leave_together_without_a_wait_and_a_slow_one_holds_up_no_other() {
    let refused = r#"{"index":0,"error":{"status":409,"code":"exists","took_effect":"no"}}"#;
    let node =
        Node::start([Reply::Silence, Reply::EventsThenSilence(written(2, 7) + refused + "\n")]);
    let client = client(&[&node.endpoint]);
    occupy(&client).await;
    let began = Instant::now();
    let [refused, slow, fast] = ["a", "b", "c"].map(|key| put(&client, key));
    assert_matches!(result(fast).await, Ok(it) if it.value.revision == 7 && it.header.revision == 7);
    assert_matches!(result(refused).await, Err(it) if it.has_code(ErrorCode::Exists));
    assert_eq!(began.elapsed(), Duration::ZERO);
    let error = result(slow).await.expect_err("it gets no result");
    assert_eq!(
        (error.took_effect, began.elapsed()),
        (TookEffect::Unknown, client.options().timeout)
    );
    assert!(node.seen()[0].line.starts_with("PUT /v1/kv/first"));
    assert_eq!(operations(&node.seen()[1]).len(), 3);
}

#[tokio::test(start_paused = true)]
async fn after_a_lost_response_only_the_writes_with_an_origin_are_sent_again() {
    let lost = Node::start([Reply::Silence, Reply::EventsThenClose(written(0, 5))]);
    let other = Node::start([json(r#"{"revision":"6","created":true}"#)]);
    let client = client(&[&lost.endpoint, &other.endpoint]);
    occupy(&client).await;
    let (answered, unnumbered) = (put(&client, "a"), put(&client, "b"));
    let keyed = start(&client, PutRequest { origin: fresh_key(), ..PutRequest::new("c", "v") });
    assert_matches!(result(answered).await, Ok(it) if it.value.revision == 5);
    assert_matches!(
        result(unnumbered).await,
        Err(CallError { took_effect: TookEffect::Unknown, failure: Failure::Lost { .. }, .. })
    );
    assert_matches!(result(keyed).await, Ok(it) if it.value.revision == 6);
    assert_eq!(
        operations(&lost.seen()[1])[2]["idempotency_key"],
        other.seen()[0].headers["idempotency-key"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_is_refused_as_a_whole_fails_each_call_without_effect() {
    let node = Node::start([Reply::Silence, problem(401, "no_user", "no", "")]);
    let client = client(&[&node.endpoint]);
    occupy(&client).await;
    for call in [put(&client, "a"), put(&client, "b")] {
        assert_matches!(result(call).await, Err(it) if it.code() == Some("no_user") && it.took_effect == TookEffect::No);
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_is_cancelled_while_it_waits_for_a_connection_is_never_sent() {
    let node = Node::start([Reply::Silence, json(&written(0, 4))]);
    let options = ClientOptions { connections_max: 1, ..options(&[&node.endpoint]) };
    let client = Client::new(Arc::new(MemoryNet), options);
    occupy(&client).await;
    let cancelled = put(&client, "cancelled");
    sleep(client.options().timeout / 2).await;
    cancelled.abort();
    assert_matches!(result(put(&client, "kept")).await, Ok(it) if it.value.revision == 4);
    assert_eq!(operations(&node.seen()[1]).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn renewals_and_small_calls_pass_a_flood_of_large_values() {
    let renewed = json(r#"{"id":"1","ttl_ms":9}"#);
    let script = [
        vec![Reply::Silence; 7],
        vec![json(r#"{"revision":"3","created":true}"#), Reply::Silence, renewed],
    ];
    let node = Node::start(script.concat());
    let options = ClientOptions { connections_max: 8, ..options(&[&node.endpoint]) };
    let client = Client::new(Arc::new(MemoryNet), options);
    for _large in 0..100 {
        start(&client, PutRequest::new("large", "v".repeat(20_000)));
    }
    sleep(MOMENT).await;
    let began = Instant::now();
    result(put(&client, "small")).await.expect("a connection is left for it");
    assert_eq!(began.elapsed(), Duration::ZERO);
    for _small in 0..1_000 {
        put(&client, "flood");
    }
    sleep(MOMENT).await;
    client.lease_keep_alive(1).await.expect("it has a connection of its own");
    assert_eq!(began.elapsed(), MOMENT);
}

#[tokio::test(start_paused = true)]
async fn a_client_for_older_nodes_sends_no_batch() {
    let node = Node::start([]);
    let client = client(&[&node.endpoint]).with_batches(false).with_credentials(None);
    let _calls = ["a", "b", "c", "d"].map(|key| put(&client, key));
    sleep(MOMENT).await;
    assert_eq!(node.seen().iter().filter(|seen| seen.line.starts_with("PUT")).count(), 4);
}
