//! Tests a node's local history: on a full disk, while the node is idle, and after damage.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    time::SystemTime,
};

use mainstay_api::MonitorCheck;
use mainstay_tests::{Cluster, Signal, SmallDisk, or_skip, until};

use crate::{
    PROGRAM,
    cluster::monitoring::reliability::{reported, started},
};

const FREQUENT_CHECKS: &str = "--health-check-interval-ms=500";

async fn stop(cluster: &mut Cluster) {
    cluster[0].signal(Signal::Terminate);
    assert_eq!(cluster[0].ended().await, 0);
}

async fn start(cluster: &mut Cluster) {
    cluster.start(0);
    cluster.serves().await;
}

/// Waits for three more checks; returns all, newest first.
async fn more_checks(cluster: &Cluster) -> Vec<MonitorCheck> {
    let client = cluster[0].client();
    let report = reported(client, "a check", |it| !it.monitor.checks.is_empty()).await;
    let newest = report.monitor.checks[0].at_ms;
    let has_three = |checks: &[MonitorCheck]| checks.get(2).is_some_and(|it| it.at_ms > newest);
    reported(client, "three more checks", |it| has_three(&it.monitor.checks)).await.monitor.checks
}

/// Writes keys until the log of the node has `line` so many times.
async fn write_until_logged(cluster: &Cluster, line: &str, times: usize) {
    until(line, async || {
        cluster[0].client().put("key", "value").response().await.expect_status(200);
        let log = cluster[0].log();
        if log.matches(line).count() >= times { Ok(()) } else { Err(log) }
    })
    .await;
}

/// The main file of the database.
fn database(history: &Path) -> PathBuf {
    let entries = fs::read_dir(history).expect("it exists").flatten();
    let generations = entries.filter(|it| it.file_name().to_string_lossy().starts_with("sled-"));
    generations.map(|it| it.path()).min().expect("there is a database").join("db")
}

fn modified(file: &Path) -> SystemTime {
    fs::metadata(file).and_then(|file| file.modified()).expect("it exists")
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_full_disk_costs_no_record_even_if_the_node_starts_on_it() {
    let Some(disk) = or_skip(SmallDisk::mount(16)) else { return };
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    cluster[0].plan.extra.push(FREQUENT_CHECKS.to_owned());
    fs::create_dir_all(&cluster[0].plan.data_dir).expect("the directory is ours");
    symlink(disk.path(), cluster[0].plan.data_dir.join("history")).expect("the directory is ours");
    start(&mut cluster).await;
    let mut expected = more_checks(&cluster).await;
    for (times, starts_full) in [(1, false), (2, true)] {
        disk.fill();
        if starts_full {
            start(&mut cluster).await;
        }
        write_until_logged(&cluster, "the history cannot be written", times).await;
        expected.extend(more_checks(&cluster).await);
        disk.empty();
        write_until_logged(&cluster, "the history is complete on disk again", times).await;
        cluster.kill_all().await;
    }
    start(&mut cluster).await;
    let checks = more_checks(&cluster).await;
    // A report has only the newest hundred.
    expected.retain(|it| checks.len() < 100 || it.at_ms >= checks[99].at_ms);
    assert!(expected.iter().all(|check| checks.contains(check)), "{expected:?} {checks:?}");
    assert!(!cluster[0].log().contains("damaged"), "{}", cluster[0].log());
}

#[tokio::test]
#[ignore = "second tier"]
async fn an_idle_node_writes_no_history_and_keeps_its_checks_at_a_stop() {
    let mut cluster = started(1, FREQUENT_CHECKS).await;
    let database = database(&cluster[0].plan.data_dir.join("history"));
    let checks = until("checks without a write", async || {
        more_checks(&cluster).await;
        let before = modified(&database);
        let checks = more_checks(&cluster).await;
        if modified(&database) == before { Ok(checks) } else { Err("it was written") }
    })
    .await;
    stop(&mut cluster).await;
    start(&mut cluster).await;
    assert!(more_checks(&cluster).await.contains(&checks[0]));
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_node_with_a_damaged_history_starts_and_sets_it_aside() {
    let mut cluster = Cluster::one(PROGRAM).await;
    let history = cluster[0].plan.data_dir.join("history");
    stop(&mut cluster).await;
    let snapshot = database(&history).with_file_name("snap.7");
    fs::write(snapshot, "garbage".repeat(1_000)).expect("it is written");
    start(&mut cluster).await;
    stop(&mut cluster).await;
    assert!(history.join("damaged/db").exists(), "{}", cluster[0].log());
    assert!(cluster[0].log().contains("the history is damaged and is set aside"));
}
