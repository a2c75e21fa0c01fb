//! A node whose data directory was lost has forgotten its vote and its log entries, which the old id
//! had promised to keep. So it must not count for votes or quorums, which the simulator's scenario
//! `lost-disk` checks, and must say so.

use std::time::Duration;

use mainstay_tests::{BackgroundWriter, Cluster, Signal, until};
use serde_json::Value;

use crate::PROGRAM;

const LOAD: usize = 24;
const SOME: usize = 100;

/// Waits until node `at` reports in its health endpoint and its log that its directory is new.
async fn says_that_its_directory_is_new(cluster: &Cluster, at: usize) {
    let node = &cluster[at];
    until("a node that says its directory is new", async || {
        let request = node.client().request("GET", "/health").within(Duration::from_secs(2));
        let response = request.send().await.map_err(|error| error.to_string())?;
        let (text, log) = (response.text(), node.log());
        if text.contains("directory") && text.contains("new") && log.contains("is new") {
            let health: Value = response.json();
            assert_eq!(health["health"], "false", "a node that takes part in nothing: {health}");
            return Ok(());
        }
        Err(text)
    })
    .await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_wiped_node_says_so_and_changes_nothing_while_the_others_go_on() {
    let mut cluster = Cluster::three(PROGRAM).await;
    let writer = BackgroundWriter::start(&cluster.clients(), "load", LOAD);
    writer.acknowledges(SOME).await;
    let wiped = 2;
    let survivors = [0, 1];
    cluster[wiped].kill().await;
    cluster[wiped].wipe();
    cluster.start(wiped);
    cluster[wiped].wait_until_started().await;
    says_that_its_directory_is_new(&cluster, wiped).await;
    writer.acknowledges(SOME).await;

    let stranger = cluster[wiped].client();
    let ready = stranger.request("GET", "/health/ready").response().await;
    ready.expect_status(503);
    let refused = stranger.put("k", "v").timeout_ms(1_000).response().await;
    assert_eq!(refused.status, 503, "{}", refused.text());
    assert_eq!(refused.problem().expect("a problem").took_effect, "no");
    let read = stranger.get("harness/serves").timeout_ms(1_000).response().await;
    assert_eq!(read.status, 503, "a node that knows nothing answers no reads: {}", read.text());

    let leader = cluster.leader_of(&survivors).await;
    let members = cluster[leader].client().request("GET", "/v1/cluster").response().await.json();
    let own = stranger.request("GET", "/v1/cluster").response().await;
    let own_id = own.number("Mainstay-Member-Id").to_string();
    let ids: Vec<_> = members["members"].as_array().into_iter().flatten().collect();
    assert_eq!(ids.len(), 3, "{members}");
    assert!(ids.iter().all(|member| member["id"] != own_id.as_str()), "{own_id} in {members}");

    let history = writer.stop().await;
    for at in survivors {
        history.assert_kept_by(cluster[at].client()).await;
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn three_wiped_nodes_are_a_new_cluster_and_say_so_by_its_id() {
    let mut cluster = Cluster::three(PROGRAM).await;
    let before = cluster[0].client().get("none").response().await.number("Mainstay-Cluster-Id");
    for at in 0..3 {
        cluster[at].signal(Signal::Terminate);
        cluster[at].ended().await;
        cluster[at].wipe();
    }
    cluster.start_all();
    cluster.serves().await;
    let after = cluster[0].client().get("none").response().await.number("Mainstay-Cluster-Id");
    assert_ne!(before, after, "a cluster without its data is another cluster");
}
