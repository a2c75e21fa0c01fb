//! Compression shrinks the files of a node, and changes nothing that a client sees.

use std::{fs, path::Path};

use mainstay_tests::{Client, Cluster, CommandLine, Signal, until};
use serde_json::json;

use crate::{
    PROGRAM,
    cluster::{
        cli::refused_starts::used_len,
        cold_values::{
            KEYS, assert_values, key, small_cache, value, wait_for_cold_values, with_cold_values,
            write_values,
        },
        released::unpack,
    },
};

/// A node with a small cache and its archive. Its snapshot of format 3 has the keys `k/000` to
/// `k/119` of [`value`] in round 0, some in a value file; its log then puts `k/000` in round 1.
const EXAMPLE: &[u8] = include_bytes!("released/compressed-1.tar.gz");

/// The contents of the files of one kind, without the zeros at their ends.
fn files(directory: &Path, prefix: &str) -> Vec<u8> {
    let paths = fs::read_dir(directory).expect("lists").map(|entry| entry.expect("lists").path());
    let is_wanted = |path: &Path| {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        name.starts_with(prefix) && path.extension().is_none()
    };
    let read = |path| {
        let mut bytes = fs::read(path).expect("reads");
        bytes.truncate(used_len(&bytes));
        bytes
    };
    paths.filter(|path| is_wanted(path)).map(read).collect::<Vec<_>>().concat()
}

/// Whether a file of this kind has the value of the key `number` as it was written.
fn has_plain_value(directory: &Path, prefix: &str, number: usize) -> bool {
    let start = value(number, 0)[..100].to_owned();
    files(directory, prefix).windows(start.len()).any(|it| it == start.as_bytes())
}

async fn hash_and_size(client: &Client) -> [serde_json::Value; 2] {
    let call =
        async |path| client.post(path, &json!({})).response().await.expect_status(200).json();
    let (hash, status) =
        (call("/v3/maintenance/hashkv").await, call("/v3/maintenance/status").await);
    [hash["hash"].clone(), status["dbSizeInUse"].clone()]
}

#[tokio::test]
async fn members_with_and_without_compression_have_the_same_store_in_different_files() {
    let mut cluster = Cluster::planned(PROGRAM, 3).await;
    (0..3).for_each(|node| cluster[node].plan.extra.extend(small_cache()));
    cluster[1].plan.extra.push("--compression=false".to_owned());
    cluster.start_all();
    cluster.serves().await;
    let (compressing, plain) = (cluster[0].client().clone(), cluster[1].client().clone());
    compressing.wait_for_newest_format().await;
    plain.put(&key(0), value(0, 0)).response().await.expect_status(200);
    compressing.put(&key(1), value(1, 0)).response().await.expect_status(200);
    write_values(&compressing, 2..KEYS).await;
    for client in [&compressing, &plain] {
        assert_values(client, KEYS, 0).await;
        wait_for_cold_values(client).await;
        client.post("/v1/snapshot", &json!({})).response().await.expect_status(200);
    }
    assert_eq!(hash_and_size(&compressing).await, hash_and_size(&plain).await);

    cluster.kill_all().await;
    let (small, large) = (cluster[0].plan.data_dir.clone(), cluster[1].plan.data_dir.clone());
    // The node that receives a write decides for the logs of all.
    assert!(has_plain_value(&small, "log-", 0) && !has_plain_value(&large, "log-", 1));
    for (prefix, number) in [("values-", 1), ("snapshot-", KEYS - 1)] {
        assert!(has_plain_value(&large, prefix, number), "{prefix}");
        assert!(files(&small, prefix).len() < files(&large, prefix).len() / 4, "{prefix}");
    }

    // Each reads what it wrote with the other option.
    let option = cluster[1].plan.extra.pop();
    cluster[0].plan.extra.extend(option);
    cluster.start_all();
    cluster.serves().await;
    for client in [&compressing, &plain] {
        client.post("/v1/snapshot", &json!({})).response().await.expect_status(200);
        assert_values(client, KEYS, 0).await;
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_garbage_in_compressed_value_files_shows_in_etcds_two_sizes() {
    let cluster = with_cold_values(1).await;
    let client = cluster[0].client();
    for number in 0..20 {
        client.put(&key(number), "short").response().await.expect_status(200);
    }
    let status = async || client.post("/v3/maintenance/status", &json!({})).response().await.json();
    let compact = json!({ "revision": status().await["header"]["revision"] });
    client.post("/v3/kv/compaction", &compact).response().await.expect_status(200);
    until("the garbage", async || {
        client.put("other", "frees what was compacted").response().await.expect_status(200);
        let status = status().await;
        let size = |name: &str| status[name].as_str().and_then(|it| it.parse::<u64>().ok());
        let garbage = size("dbSize").zip(size("dbSizeInUse")).map(|(all, used)| all - used);
        if garbage >= Some(20 * 1_250) { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_stored_example_with_compressed_files_opens_and_its_archive_is_restored() {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    unpack(EXAMPLE, cluster.directory());
    let directory = cluster[0].plan.data_dir.clone();
    assert_eq!(files(&directory, "snapshot-")[12], 3, "the format of the file");
    for prefix in ["log-", "values-", "snapshot-"] {
        assert!(!files(&directory, prefix).is_empty() && !has_plain_value(&directory, prefix, 1));
    }
    let archive = cluster.directory().join("archive").display().to_string();
    let restored = cluster.directory().join("restored");
    let into = restored.display().to_string();
    let restore = ["restore", "--from", &archive, "--into", &into, "--name", "n1", "--yes"];
    CommandLine::new(PROGRAM).run(&restore).await.expect_exit(0);

    cluster[0].plan.bootstrap = String::new();
    for directory in [directory, restored] {
        cluster[0].plan.data_dir = directory;
        cluster.start(0);
        cluster[0].wait_until_started().await;
        cluster.leader().await;
        assert_values(cluster[0].client(), 120, 1).await;
        cluster[0].signal(Signal::Terminate);
        assert_eq!(cluster[0].ended().await, 0);
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_backlog_of_compressed_entries_is_applied_within_the_memory_limit() {
    let mut cluster = Cluster::planned(PROGRAM, 3).await;
    cluster[2].plan.extra.extend(["--protection", "memory_bytes=128MiB"].map(str::to_owned));
    cluster.start_all();
    cluster.serves().await;
    let client = cluster[0].client().clone();
    client.wait_for_newest_format().await;
    cluster[2].kill().await;
    for number in 0..250 {
        let put = client.put(&key(number), value(number, 0).repeat(100));
        put.until_available().await.expect_status(200);
    }
    cluster.start(2);
    cluster[2].client().get(&key(249)).until_available().await.expect_status(200);
    let status =
        fs::read_to_string(format!("/proc/{}/status", cluster[2].process().id())).expect("reads");
    let mib = |name: &str| -> u64 {
        let kib =
            status.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next());
        kib.and_then(|kib| kib.parse::<u64>().ok()).expect("is listed") / 1024
    };
    let peak = mib("VmHWM:") - mib("RssFile:");
    assert!(peak <= 128, "{peak} MiB");
}
