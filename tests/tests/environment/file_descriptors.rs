//! More clients than the process has file descriptors.

use mainstay_tests::{Client, Cluster, until};

use crate::PROGRAM;

/// The limit on open files of the node.
const FILES: usize = 256;

/// Values of this size soon require a new segment of the log, which is a new file.
const VALUE_BYTES: usize = 1024 * 1024;

/// This many values exceed the size of a segment.
const VALUES: usize = 40;

/// Starts one node after `ulimit` with these arguments.
async fn limited(words: &str) -> Cluster {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    cluster[0].plan.prelude = format!("ulimit {words}");
    cluster.start_all();
    cluster.serves().await;
    cluster
}

#[tokio::test]
#[ignore = "second tier"]
async fn surplus_clients_are_refused_and_the_log_keeps_its_descriptors() {
    let mut cluster = limited(&format!("-n {FILES}")).await;
    let client = cluster[0].client().clone();
    let mut clients = Vec::new();
    let refused = loop {
        assert!(clients.len() < FILES, "more clients than files");
        let newcomer = Client::new(client.url());
        let response = newcomer.get("harness/serves").response().await;
        if response.status != 200 {
            break response;
        }
        // The client keeps its connection open.
        clients.push(newcomer);
    };
    let problem = refused.expect_problem(429, "overloaded");
    assert!(problem.detail.contains("ulimit -n"), "{problem:?}");
    assert_ne!(refused.header("Retry-After"), "");

    // Existing clients are not affected.
    for number in 0..VALUES {
        let put = client.put(&format!("k{}", number % 4), vec![b'v'; VALUE_BYTES]);
        put.response().await.expect_status(200);
    }
    drop(clients);
    let newcomer = Client::new(client.url());
    until("a place for a new client", async || match newcomer.get("k0").send().await {
        Ok(response) if response.status == 200 => Ok(()),
        Ok(response) => Err(response.text()),
        Err(error) => Err(error.to_string()),
    })
    .await;
    assert!(cluster[0].process().ended().is_none(), "the node ended");
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_soft_limit_that_is_low_by_default_is_raised_at_the_start() {
    let cluster = limited(&format!("-S -n {FILES}")).await;
    let mut clients = Vec::new();
    for _client in 0..FILES + 50 {
        let client = Client::new(cluster[0].client().url());
        client.get("harness/serves").response().await.expect_status(200);
        // The client keeps its connection open.
        clients.push(client);
    }
}
