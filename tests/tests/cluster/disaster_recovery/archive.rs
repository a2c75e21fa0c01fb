//! Tests for the archive: every acknowledged write is archived despite leader changes and faults of
//! the object store.

use std::{fs, path::Path};

use mainstay_tests::{
    BackgroundWriter, Cluster, CommandLine, S3Server, Signal, free_port, or_skip,
    temporary_directory, until,
};
use serde_json::Value;

use crate::{PROGRAM, cluster::cli::refused_starts::assert_refused};

/// A cluster that is archived at `url`.
pub(crate) async fn archived(count: usize, url: impl Fn(&Path) -> String) -> Cluster {
    let mut cluster = Cluster::planned(PROGRAM, count).await;
    let url = url(cluster.directory());
    for at in 0..count {
        cluster[at].plan.extra.extend(["--archive".to_owned(), url.clone()]);
    }
    cluster
}

/// The state of the archive as node `at` sees it.
async fn backup(cluster: &Cluster, at: usize) -> Value {
    let response = cluster[at].client().request("GET", "/v1/backup").response().await;
    response.expect_status(200).json()
}

fn number(value: &Value) -> u64 {
    value.as_str().and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Waits until the archive has everything that is written now.
pub(crate) async fn wait_until_archived(cluster: &Cluster) {
    let written = cluster[0].client().put("last", "1").until_available().await;
    let revision = written.expect_status(200).revision();
    until("the archive of the last write", async || {
        for at in 0..cluster.len() {
            if cluster[at].runs() {
                let state = backup(cluster, at).await;
                if number(&state["newest"]["revision"]) >= revision {
                    return Ok(());
                }
            }
        }
        Err(format!("revision {revision} is missing in {}", backup(cluster, 0).await))
    })
    .await;
}

/// The numbers of the segments in a local archive.
fn segments(archive: &Path) -> Vec<u64> {
    let mut numbers = Vec::new();
    let cluster = fs::read_dir(archive).expect("a directory").next().expect("one cluster");
    let directories = cluster.expect("it can be listed").path().join("segments");
    for directory in fs::read_dir(directories).expect("a directory") {
        let directory = directory.expect("it can be listed").path();
        let number = |path: &Path| -> u64 {
            let name = path.file_name().and_then(|name| name.to_str()).expect("a plain name");
            name.parse().expect("a number")
        };
        let above = number(&directory) * 10_000;
        for file in fs::read_dir(&directory).expect("a directory") {
            let file = file.expect("it can be listed");
            // Skips temporary files: objects being written, or left incomplete by a killed node.
            if !file.file_name().as_encoded_bytes().starts_with(b".") {
                numbers.push(above + number(&file.path()));
            }
        }
    }
    numbers.sort_unstable();
    numbers
}

#[tokio::test]
#[ignore = "second tier"]
async fn every_write_is_archived_while_leaders_are_killed() {
    let mut cluster =
        archived(3, |directory| format!("file://{}/archive", directory.display())).await;
    cluster.start_all();
    cluster.serves().await;
    let writer = BackgroundWriter::start(&cluster.clients(), "archived", 8);
    for _round in 0..2 {
        wait_until_archived(&cluster).await;
        let leader = cluster.leader().await;
        cluster[leader].kill().await;
        cluster.start(leader);
        cluster.serves().await;
    }
    writer.stop().await;
    wait_until_archived(&cluster).await;
    let numbers = segments(&cluster.directory().join("archive"));
    let last = numbers.len() as u64;
    assert_eq!(numbers, (1..=last).collect::<Vec<_>>(), "the chain has a gap");
    let state = backup(&cluster, 0).await;
    assert_eq!(number(&state["gaps"]), 0, "{state}");
}

#[tokio::test]
async fn an_unavailable_archive_is_reported_and_catches_up_afterwards() {
    let mut cluster =
        archived(1, |directory| directory.join("archive").display().to_string()).await;
    let archive = cluster.directory().join("archive");
    cluster.start_all();
    cluster.serves().await;
    wait_until_archived(&cluster).await;
    cluster.kill_all().await;
    // A file where the directory should be.
    let moved = archive.with_extension("moved");
    fs::rename(&archive, &moved).expect("it is there");
    fs::write(&archive, "in the way").expect("written");
    cluster.start_all();
    cluster.serves().await;
    let reported = until("the failure in the state", async || {
        let state = backup(&cluster, 0).await;
        state["trouble"].as_str().map(str::to_owned).ok_or_else(|| state.to_string())
    })
    .await;
    assert!(reported.contains(archive.to_str().expect("a plain name")), "{reported}");
    until("the finding of the doctor", async || {
        let doctor = ["doctor", "--endpoints", &cluster.endpoints()];
        let found = CommandLine::new(PROGRAM).run(&doctor).await.stdout;
        if found.contains("archive-unreachable.md") { Ok(()) } else { Err(found) }
    })
    .await;
    let advice = ["The archive is failing", "mainstay backup status", "archive-unreachable.md"];
    crate::cluster::cli::doctor::diagnosed(&cluster.endpoints(), "archive_away", &advice).await;
    cluster[0].signal(Signal::Stop);
    fs::remove_file(&archive).and_then(|()| fs::rename(&moved, &archive)).expect("it is there");
    cluster[0].signal(Signal::Continue);
    wait_until_archived(&cluster).await;
    let state = backup(&cluster, 0).await;
    assert!(state["trouble"].is_null() && number(&state["failures"]) > 0, "{state}");
    let base = cluster[0].client().request("POST", "/v1/backup/base").response().await;
    let base = base.expect_status(200).json();
    assert!(number(&base["revision"]) > 1, "{base}");
}

#[tokio::test]
#[ignore = "second tier"]
async fn an_s3_bucket_is_an_archive() {
    let directory = temporary_directory();
    let Some(server) = or_skip(S3Server::start(directory.path(), "backups").await) else { return };
    let url = format!("s3://backups/mainstay?endpoint={}", server.url());
    let mut cluster = archived(1, |_directory| url.clone()).await;
    // Nothing listens at the default endpoint, so the one in the URL must be used.
    let variables = format!(
        "export AWS_ACCESS_KEY_ID=hunter1 AWS_SECRET_ACCESS_KEY=hunter2 \
         AWS_ENDPOINT_URL=http://127.0.0.1:{}",
        free_port()
    );
    cluster[0].plan.prelude.clone_from(&variables);
    cluster.start_all();
    cluster.serves().await;
    wait_until_archived(&cluster).await;
    let state = backup(&cluster, 0).await;
    assert_eq!(state["archive"], "s3://backups/mainstay");
    let script = format!(
        "{variables} MAINSTAY_ENDPOINTS={}; \"$0\" backup verify && \
         \"$0\" backup list && \"$0\" restore-keys --prefix '' --force --time '1ms ago' --dry-run",
        cluster.endpoints()
    );
    CommandLine::new("/bin/sh").run(&["-c", &script, PROGRAM]).await.expect_exit(0);
    let log = fs::read_to_string(&cluster[0].plan.log).expect("it has a log");
    let metrics = cluster[0].client().request("GET", "/metrics").response().await;
    let metrics = metrics.expect_status(200).text();
    for text in [log, metrics, state.to_string()] {
        assert!(!text.contains("hunter"), "{text}");
    }
}

#[tokio::test]
async fn an_archive_that_cannot_be_used_is_refused_with_the_remedy() {
    let commands = CommandLine::new(PROGRAM);
    let data_dir = commands.directory().join("data");
    let data_dir = data_dir.to_str().expect("a plain name");
    for (url, exit, words) in [
        ("s3://hunter2:hunter2@bucket/path", 2, ["archive", "environment"]),
        ("ftp://bucket/path", 2, ["ftp://", "s3://"]),
        ("gs://bucket/path", 1, ["gs://bucket/path", "GOOGLE_APPLICATION_CREDENTIALS"]),
    ] {
        let addresses = ["--client-addr", "127.0.0.1:0", "--peer-addr", "127.0.0.1:0"];
        let args_of = [&["serve", "--data-dir", data_dir, "--archive", url][..], &addresses];
        let finished = commands.run(&args_of.concat()).await;
        assert_refused(&finished, exit, &words);
        assert!(!finished.stderr.contains("hunter2"), "{}", finished.stderr);
    }
}
