//! Nodes are stopped and restarted one after the other while programs write, read and watch through
//! the Rust client: no request fails, nothing is lost, and nothing happens twice.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use mainstay_client::{Watch, WatchMessage, WatchRequest};
use mainstay_tests::{BackgroundWriter, Cluster, Signal, assert_holds, until};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::{
    PROGRAM,
    cluster::client_load::{ClientLoad, patient_client},
};

/// Together they send 500 requests per second.
const PROGRAMS: usize = 10;

/// The number of requests between two restarts.
const SOME: usize = 100;

/// Collects all changes below `rolling/` in order, up to revision `last`.
async fn watch_until(
    mut watch: Watch,
    last: Arc<std::sync::OnceLock<u64>>,
) -> BTreeMap<Bytes, u64> {
    let (mut seen, mut revision) = (BTreeMap::new(), 0);
    loop {
        match watch.next().await.expect("a watch goes on by itself") {
            WatchMessage::Change(change) => {
                assert!(change.revision > revision, "{change:?} after revision {revision}");
                revision = change.revision;
                for event in change.events {
                    let key = event.pair.key;
                    let before = seen.insert(key.clone(), change.revision);
                    assert_eq!(before, None, "{key:?} was written twice");
                }
            }
            WatchMessage::Progress { revision: passed } => revision = revision.max(passed),
        }
        if last.get().is_some_and(|last| revision >= *last) {
            return seen;
        }
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_rolling_restart_loses_nothing_and_fails_no_request_of_the_client() {
    let mut cluster = Cluster::three(PROGRAM).await;
    let endpoints = (0..3).map(|at| cluster[at].plan.url().parse().expect("an endpoint"));
    let client = patient_client(endpoints.collect());
    let watch = client.watch(WatchRequest::prefix("rolling/")).await.expect("a watch");
    let last = Arc::default();
    let watcher = tokio::spawn(watch_until(watch, Arc::clone(&last)));
    let programs = ClientLoad::start("rolling/", vec![client; PROGRAMS]);
    programs.write_more(SOME).await;

    let leader = cluster.leader().await;
    for step in 0..3 {
        let at = (leader + step) % 3;
        cluster[at].signal(Signal::Terminate);
        assert_eq!(cluster[at].ended().await, 0, "{} did not end in good order", at + 1);
        programs.write_more(SOME).await;
        cluster.start(at);
        cluster.serves().await;
        programs.write_more(SOME).await;
    }

    let written = programs.stop().await;
    let revisions: BTreeMap<_, _> =
        written.acknowledged().map(|(key, revision)| (key.clone(), revision)).collect();
    let newest = revisions.values().copied().max().expect("something was written");
    last.set(newest).expect("set once");
    let seen = watcher.await.expect("the watch saw everything");
    assert_eq!(seen, revisions, "the watch and the programs differ");
    for reader in cluster.clients() {
        assert_holds(&reader, "rolling/", &written).await;
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn leaders_and_followers_that_are_stopped_under_load_log_no_error() {
    let mut cluster = Cluster::three(PROGRAM).await;
    let writer = BackgroundWriter::start(&cluster.clients(), "load/", PROGRAMS);
    for stops_leader in [true, false].repeat(3) {
        writer.acknowledges(SOME).await;
        let leader = cluster.leader().await;
        let at = if stops_leader { leader } else { cluster.others(leader)[0] };
        cluster[at].signal(Signal::Terminate);
        assert_eq!(cluster[at].ended().await, 0);
        let log = cluster[at].log();
        assert_eq!(log.lines().find(|line| line.contains(" ERROR ")), None);
        cluster.start(at);
        cluster.serves().await;
    }
    writer.stop().await;
}

async fn connect(cluster: &Cluster, at: usize) -> TcpStream {
    TcpStream::connect(("127.0.0.1", cluster[at].plan.client_port)).await.expect("connects")
}

/// Sends SIGTERM to a node that has a put with a byte of its body missing, and waits until it
/// refuses new requests. Returns the connection of the put.
async fn stop_during_a_put(cluster: &Cluster, at: usize) -> TcpStream {
    let mut slow = connect(cluster, at).await;
    let head = "PUT /v1/kv/slow HTTP/1.1\r\nhost: n\r\nmainstay-timeout-ms: 60000\r\n\
        content-length: 2\r\n\r\n1";
    slow.write_all(head.as_bytes()).await.expect("writes");
    let client = cluster[at].client();
    until("the put to have arrived", async || {
        let page = client.request("GET", "/metrics").response().await.text();
        // The second running request is the one for the metrics.
        if page.contains("mainstay_http_requests_running 2\n") { Ok(()) } else { Err("not yet") }
    })
    .await;
    cluster[at].signal(Signal::Terminate);
    let refused = until("a refusal", async || {
        let response = client.put("new", "1").send().await.map_err(|error| error.to_string())?;
        if response.status == 200 { Err(response.text()) } else { Ok(response) }
    })
    .await;
    assert_eq!(refused.expect_problem(503, "shutting_down").took_effect, "no");
    assert_eq!((refused.header("retry-after"), refused.header("connection")), ("1", "close"));
    slow
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_stopping_leader_is_replaced_before_its_running_requests_finish() {
    let mut cluster = Cluster::three(PROGRAM).await;
    let leader = cluster.leader().await;
    let others = cluster.others(leader);
    let mut slow = stop_during_a_put(&cluster, leader).await;
    let reader = cluster[leader].client().clone();
    let ready = reader.request("GET", "/health/ready").response().await;
    assert_eq!(ready.status, 503, "{}", ready.text());
    let live = reader.request("GET", "/health/live").response().await;
    assert_eq!(live.status, 200, "a node that finishes its work is not to be killed");

    // The others have a new leader while the old one still has a request in progress.
    let next = cluster.leader_of(&others).await;
    cluster[next].client().put("while", "1").until_available().await.expect_status(200);
    assert!(cluster[leader].process().ended().is_none(), "it left a request unfinished");

    // The request completes through the new leader, and then the node ends.
    slow.write_all(b"2").await.expect("writes");
    let response = read_some(&mut slow).await;
    assert!(
        response.starts_with("HTTP/1.1 200") && response.contains("connection: close"),
        "{response}"
    );
    assert_eq!(cluster[leader].ended().await, 0);
    cluster[next].client().get("slow").until_available().await.expect_status(200);
}

async fn read_some(stream: &mut TcpStream) -> String {
    let mut response = vec![0; 4096];
    let read = stream.read(&mut response).await.expect("reads");
    String::from_utf8_lossy(&response[..read]).into_owned()
}

mod long_run {
    use super::*;

    /// The node keeps such a connection for 300 ms, within which the test must use it.
    #[tokio::test]
    #[ignore = "long run"]
    async fn an_idle_connection_of_a_stopping_node_gets_an_error_before_it_is_closed() {
        let cluster = Cluster::one(PROGRAM).await;
        let mut kept = connect(&cluster, 0).await;
        let get = b"GET /v1/kv/none HTTP/1.1\r\nhost: n\r\n\r\n";
        kept.write_all(get).await.expect("writes");
        let response = read_some(&mut kept).await;
        assert!(response.starts_with("HTTP/1.1 404") && !response.contains("connection: close"));

        let _slow = stop_during_a_put(&cluster, 0).await;
        kept.write_all(get).await.expect("it is open for a request that may be on its way");
        let response = read_some(&mut kept).await;
        assert!(
            response.starts_with("HTTP/1.1 503") && response.contains("connection: close"),
            "{response}"
        );
        assert_eq!(read_some(&mut kept).await, "", "it is closed after the error");
    }
}
