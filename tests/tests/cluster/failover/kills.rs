//! Processes are killed, paused and told to stop: no acknowledged write may be lost. Each signal
//! has one test here; the simulator has the variations, and the time limits.

use std::collections::BTreeSet;

use mainstay_tests::{BackgroundWriter, Cluster, Signal, WriteHistory, until};

use crate::{PROGRAM, cluster::failover::leader_changes::election_after};

/// The number of logical clients.
const LOAD: usize = 24;

/// The number of acknowledged writes before and after each event.
const SOME: usize = 100;

/// Requires that every node has all acknowledged writes of `history`.
async fn assert_kept(cluster: &Cluster, history: &WriteHistory) {
    for client in cluster.clients() {
        history.assert_kept_by(&client).await;
    }
}

#[tokio::test]
async fn a_killed_leader_loses_no_acknowledged_write() {
    let mut cluster = Cluster::three(PROGRAM).await;
    let writer = BackgroundWriter::start(&cluster.clients(), "load", LOAD);
    writer.acknowledges(SOME).await;

    let leader = cluster.leader().await;
    cluster[leader].kill().await;
    cluster.leader().await;
    writer.acknowledges(SOME).await;

    cluster.start(leader);
    cluster.serves().await;
    writer.acknowledges(SOME).await;
    assert_kept(&cluster, &writer.stop().await).await;
}

#[tokio::test]
async fn all_three_killed_at_once_come_back_with_every_acknowledged_write() {
    let mut cluster = Cluster::three(PROGRAM).await;
    let writer = BackgroundWriter::start(&cluster.clients(), "load", LOAD);
    writer.acknowledges(SOME).await;
    cluster.kill_all().await;
    cluster.start_all();
    cluster.serves().await;
    writer.acknowledges(SOME).await;
    assert_kept(&cluster, &writer.stop().await).await;
}

#[tokio::test]
async fn a_node_stopped_under_load_shuts_down_gracefully() {
    let mut cluster = Cluster::three(PROGRAM).await;
    let writer = BackgroundWriter::start(&cluster.clients(), "load", LOAD);
    writer.acknowledges(SOME).await;
    // The leader is stopped first, and the others must continue without it.
    let leader = cluster.leader().await;
    cluster[leader].signal(Signal::Terminate);
    assert_eq!(cluster[leader].ended().await, 0, "SIGTERM is not an error");
    writer.acknowledges(SOME).await;

    for at in cluster.others(leader) {
        cluster[at].signal(Signal::Terminate);
    }
    for at in cluster.others(leader) {
        assert_eq!(cluster[at].ended().await, 0, "SIGTERM is not an error without a quorum either");
    }
    let history = writer.stop().await;
    cluster.start_all();
    cluster.serves().await;
    assert_kept(&cluster, &history).await;
}

#[tokio::test]
async fn a_paused_leader_that_resumes_serves_no_stale_reads() {
    let mut cluster = Cluster::three(PROGRAM).await;
    let leader = cluster.leader().await;
    let old = cluster[leader].client().clone();
    old.put("k", "before").response().await.expect_status(200);

    cluster[leader].signal(Signal::Stop);
    let survivors = cluster.others(leader);
    let successor = cluster.leader_of(&survivors).await;
    let written = cluster[successor].client().put("k", "after").until_available().await;
    let revision = written.expect_status(200).revision();
    let (name, causes) = (&cluster[leader].plan.name, ["silence", "lease_expired"]);
    let election = election_after(cluster[successor].client(), name, &causes).await;
    if election["cause"] == "silence" {
        let number = |name: &str| election["numbers"][name].as_f64().expect("a number");
        assert!(number("phi") >= number("threshold") && number("threshold") >= 8.0, "{election}");
        assert!(election["why"].as_str().is_some_and(|why| why.contains("phi")), "{election}");
    }

    cluster[leader].signal(Signal::Continue);
    let read = old.get("k").response().await;
    if read.status == 200 {
        assert_eq!(read.text(), "after", "a read of the old leader is from the past");
    } else {
        let problem = read.problem().expect("a response is a value or a problem");
        assert_eq!(problem.took_effect, "no");
    }
    cluster.serves().await;
    let read = old.get("k").until_available().await;
    assert_eq!(read.expect_status(200).text(), "after");
    assert_eq!(read.number("Mainstay-Mod-Revision"), revision);
}

#[tokio::test]
async fn a_new_cluster_takes_its_first_write_and_every_node_shows_it() {
    let cluster = Cluster::three(PROGRAM).await;
    let mut ids = BTreeSet::new();
    let mut clusters = BTreeSet::new();
    for client in cluster.clients() {
        let read = client.get("harness/serves").response().await;
        assert_eq!(read.expect_status(200).text(), "yes");
        ids.insert(read.number("Mainstay-Member-Id"));
        clusters.insert(read.number("Mainstay-Cluster-Id"));
        assert!(read.number("Mainstay-Revision") > 0 && read.number("Mainstay-Term") > 0);
        let members = client.request("GET", "/v1/cluster").response().await.json();
        assert_eq!(members["members"].as_array().map(Vec::len), Some(3));
        until("three healthy nodes", async || {
            let view = client.cluster().await.map_err(|error| error.to_string())?.json();
            if view["failures_tolerated"] == 1 { Ok(()) } else { Err(view.to_string()) }
        })
        .await;
        client.request("GET", "/health/ready").until_available().await.expect_status(200);
    }
    assert_eq!((ids.len(), clusters.len()), (3, 1), "three nodes of one cluster");
    assert!(!ids.contains(&0) && !clusters.contains(&0), "ids are never 0");
}
