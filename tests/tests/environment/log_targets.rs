//! A log that cannot be written must neither end a node nor block it.

use std::{fs::OpenOptions, path::Path};

use mainstay_tests::{Cluster, LogPipe, Signal, or_skip, temporary_directory, until};

use crate::PROGRAM;

/// The number of requested snapshots. Each produces a line in the log.
const SNAPSHOTS: usize = 10;

/// The text of that line.
const LINE: &str = "a snapshot was taken";

/// Starts a cluster of one node that logs to `log`.
async fn logging_to(log: &Path) -> Cluster {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    cluster[0].plan.log = log.to_owned();
    cluster.start_all();
    cluster.serves().await;
    cluster
}

/// Alternates between writes and requests that produce a log line.
async fn logs_and_writes(cluster: &Cluster) {
    let client = cluster[0].client();
    for number in 0..SNAPSHOTS {
        client.put("k", number.to_string()).response().await.expect_status(200);
        client.request("POST", "/v1/snapshot").response().await.expect_status(200);
    }
}

async fn ends_in_good_order(mut cluster: Cluster) {
    cluster[0].signal(Signal::Terminate);
    assert_eq!(cluster[0].ended().await, 0);
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_node_goes_on_when_the_reader_of_its_log_has_gone() {
    let directory = temporary_directory();
    let mut pipe = LogPipe::make(&directory.path().join("log"));
    let cluster = logging_to(pipe.path()).await;
    assert!(pipe.read().contains("n1"), "it logs to the pipe");
    drop(pipe);
    logs_and_writes(&cluster).await;
    ends_in_good_order(cluster).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn an_unread_log_pipe_does_not_block_the_node_and_loses_no_lines() {
    let directory = temporary_directory();
    let mut pipe = LogPipe::make(&directory.path().join("log"));
    let cluster = logging_to(pipe.path()).await;
    pipe.fill();
    logs_and_writes(&cluster).await;
    let mut log = String::new();
    until("the lines of meanwhile", async || {
        log.push_str(&pipe.read());
        let count = log.matches(LINE).count();
        if count == SNAPSHOTS { Ok(()) } else { Err(log.clone()) }
    })
    .await;
    ends_in_good_order(cluster).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_full_disk_for_the_log_stops_no_node() {
    let full = Path::new("/dev/full");
    let opened = OpenOptions::new().append(true).open(full);
    let Some(_file) = or_skip(opened.map_err(|error| format!("/dev/full: {error}"))) else {
        return;
    };
    let cluster = logging_to(full).await;
    logs_and_writes(&cluster).await;
    ends_in_good_order(cluster).await;
}
