//! The load that a client causes on a cluster in trouble, and how long callers wait.

use std::{assert_matches, sync::Arc, time::Duration};

use mainstay_client::{Client, ClientOptions, Failure, PutRequest, TookEffect};
use mainstay_world::{Instant, spawn};

use crate::scripted_node::{MemoryNet, Node, json, options, problem};

/// A client with enough connections for all concurrent calls.
fn client(nodes: &[Node], timeout: Duration, change: ClientOptions) -> Client {
    let endpoints = nodes.iter().map(|node| node.endpoint.clone()).collect();
    let options = ClientOptions { endpoints, timeout, connections_max: 1_000, ..change };
    Client::new(Arc::new(MemoryNet), options)
}

fn silent_nodes() -> Vec<Node> {
    vec![Node::start([]), Node::start([]), Node::start([])]
}

#[tokio::test(start_paused = true)]
async fn a_slow_cluster_gets_little_more_than_one_request_for_each_call() {
    const CALLS: u32 = 200;
    let nodes = silent_nodes();
    let timeout = Duration::from_millis(900);
    let attempt_timeout = Duration::from_millis(300);
    let change = ClientOptions { attempt_timeout, ..options(&[&nodes[0].endpoint]) };
    let client = client(&nodes, timeout, change);
    let started = Instant::now();
    let calls: Vec<_> = (0..CALLS)
        .map(|_call| {
            let client = client.clone();
            spawn(async move { client.leases().await.expect_err("nobody answers").attempts })
        })
        .collect();
    let mut attempts = 0;
    for call in calls {
        attempts += call.await.expect("the task ends");
    }
    // The saved tokens, the share of the calls, and the tokens added over time. Without a budget,
    // there would be an attempt at each node: three times as many as calls.
    let trickle = u32::try_from(started.elapsed().as_millis() / 100).expect("a short time");
    let bound = CALLS + 50 + CALLS / 5 + trickle + 1;
    assert!((CALLS..=bound).contains(&attempts), "{attempts} attempts for {CALLS} calls");
}

#[tokio::test(start_paused = true)]
async fn writes_that_wait_for_one_session_end_at_their_own_deadline() {
    const WRITES: u32 = 12;
    let nodes = [Node::start([])];
    let timeout = Duration::from_millis(400);
    let change = ClientOptions { sessions: true, ..options(&[&nodes[0].endpoint]) };
    let client = client(&nodes, timeout, change);
    let started = Instant::now();
    let writes: Vec<_> = (0..WRITES)
        .map(|_write| {
            let client = client.clone();
            spawn(async move { client.put(PutRequest::new("a", "1")).await })
        })
        .collect();
    for write in writes {
        let error = write.await.expect("the task ends").expect_err("nobody answers");
        assert_eq!(error.took_effect, TookEffect::No, "the write itself was never sent");
        assert_matches!(error.failure, Failure::TimedOut { .. }, "{error:?}");
    }
    // Sequential waiting would take twelve times as long.
    assert!(started.elapsed() < timeout * WRITES / 2, "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_call_waits_for_the_budget_instead_of_failing_while_it_has_time() {
    const CALLS: usize = 80;
    let busy = || problem(503, "shutting_down", "no", "");
    let leaving = Node::start(std::iter::repeat_with(busy).take(CALLS));
    let written = || json(r#"{"revision":"7","created":true}"#);
    let other = Node::start(std::iter::repeat_with(written).take(CALLS));
    let nodes = [leaving, other];
    let client = client(&nodes, Duration::from_secs(30), options(&[&nodes[0].endpoint]));
    // The script has a response for each call.
    let client = client.with_batches(false);
    let calls: Vec<_> = (0..CALLS)
        .map(|_call| {
            let client = client.clone();
            spawn(async move { client.put(PutRequest::new("a", "1")).await })
        })
        .collect();
    for call in calls {
        call.await.expect("the task ends").expect("written at the other node");
    }
}
