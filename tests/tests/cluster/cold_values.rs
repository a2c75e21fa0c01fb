//! A store that is larger than its cache: every way of reading it returns the values.

use std::{fs, ops::Range, os::unix::fs::FileExt as _, path::Path};

use mainstay_tests::{
    Client, Cluster, CommandLine, Message, Signal, WAIT_TIMEOUT, Watch, base64, until,
};
use serde_json::json;

use crate::{PROGRAM, cluster::released::unpack};

/// A node with the cache below, the keys `k/000` to `k/119` of [`value`] in round 0, a snapshot that
/// refers to a value file, and then a put of `k/000` in round 1 that returned the previous pair.
const EXAMPLE: &[u8] = include_bytes!("released/value-files-1.tar.gz");

pub(crate) const KEYS: usize = 250;

/// The smallest cache, 1 MiB.
pub(crate) fn small_cache() -> Vec<String> {
    ["--value-cache-bytes", "1048576"].map(str::to_owned).to_vec()
}

/// Waits until the node has moved values out, and the rest fits into that cache.
pub(crate) async fn wait_for_cold_values(client: &Client) {
    until("cold values", async || {
        let page = client.request("GET", "/metrics").response().await.text();
        let metric = |name: &str| -> Option<u64> {
            page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
        };
        match (metric("mainstay_cold_value_bytes"), metric("mainstay_value_cache_bytes")) {
            (Some(1..), Some(..=1_048_576)) => Ok(()),
            found => Err(format!("{found:?}")),
        }
    })
    .await;
}

pub(crate) fn key(number: usize) -> String {
    format!("k/{number:03}")
}

/// 10 kB, which take 1,250 bytes when they are compressed.
pub(crate) fn value(number: usize, round: usize) -> String {
    format!("{number:03} of {round:02};").repeat(1_000)
}

/// Writes these keys with their values of round 0, in order and in few transactions.
pub(crate) async fn write_values(client: &Client, numbers: Range<usize>) {
    let put = |it| json!({ "put": { "key": base64(key(it)), "value": base64(value(it, 0)) } });
    for puts in numbers.map(put).collect::<Vec<_>>().chunks(25) {
        client.post("/v1/txn", &json!({ "success": puts })).response().await.expect_status(200);
    }
}

pub(crate) async fn assert_values(client: &Client, keys: usize, round_of_first: usize) {
    let pairs = client.pairs("k/").await;
    assert_eq!(pairs.len(), keys);
    for (number, pair) in pairs.iter().enumerate() {
        let round = if number == 0 { round_of_first } else { 0 };
        assert!(pair["value"] == base64(value(number, round)), "{} is wrong", pair["key"]);
    }
}

/// Responses of etcd's API that do not depend on the node, each without its header.
async fn etcd_answers(client: &Client) -> Vec<serde_json::Value> {
    let all = json!({ "key": "AA==", "range_end": "AA==" });
    let by_value = json!({ "key": "AA==", "range_end": "AA==", "sort_target": "VALUE", "sort_order": "DESCEND", "limit": "2" });
    let differs =
        json!({ "key": base64(key(1)), "target": "VALUE", "result": "NOT_EQUAL", "value": "eA==" });
    let mut answers = Vec::new();
    for (path, request, field) in [
        ("/v3/kv/range", all, "/kvs"),
        ("/v3/kv/range", by_value, "/kvs"),
        (
            "/v3/kv/txn",
            json!({ "compare": [differs], "success": [{ "request_range": { "key": base64(key(2)) } }] }),
            "/responses/0/response_range/kvs",
        ),
        ("/v3/maintenance/hashkv", json!({}), "/hash"),
    ] {
        let answer = client.post(path, &request).response().await.expect_status(200).json();
        answers
            .push(answer.pointer(field).unwrap_or_else(|| panic!("{path} lacks {field}")).clone());
    }
    answers
}

fn value_file(directory: &Path) -> std::path::PathBuf {
    directory.join(format!("values-{:020}", 1))
}

#[tokio::test]
async fn a_node_with_a_small_cache_answers_like_one_with_all_values_in_memory() {
    let mut cluster = Cluster::planned(PROGRAM, 3).await;
    cluster[0].plan.extra.extend(small_cache());
    cluster.start_all();
    cluster.serves().await;
    let (cold, hot) = (cluster[0].client().clone(), cluster[1].client().clone());
    write_values(&hot, 0..KEYS).await;
    wait_for_cold_values(&cold).await;
    // With an idempotency key, the previous pair becomes part of the state and of its hash.
    let put = json!({ "key": base64(key(0)), "value": base64(value(0, 1)), "want_previous": true });
    let replace = cold.post("/v1/txn", &json!({ "success": [{ "put": put }] })).key("once");
    assert!(replace.response().await.expect_status(200).text().contains(&base64(value(0, 0))));
    assert_values(&cold, KEYS, 1).await;
    assert!(etcd_answers(&cold).await == etcd_answers(&hot).await, "the answers differ");
    assert!(!value_file(&cluster[1].plan.data_dir).exists());

    let commands = CommandLine::new(PROGRAM);
    let path = |name: &str| commands.directory().join(name).display().to_string();
    let (saved, url) = (path("saved"), cold.url().to_owned());
    commands.run(&["snapshot", "save", &saved, "--endpoints", &url]).await.expect_exit(0);
    let restore = ["restore", "--from", &saved, "--dry-run", "--output", "json"];
    let keys = hot.pairs("").await.len();
    assert_eq!(commands.run(&restore).await.expect_exit(0).json()["keys"], keys.to_string());

    cluster[0].kill().await;
    cluster.start(0);
    cluster[0].wait_until_started().await;
    cluster.serves().await;
    assert_values(&cold, KEYS, 1).await;

    // The new cluster gets the values, not references into the old directory.
    cluster.kill_all().await;
    let (old, new) = (cluster[0].plan.data_dir.display().to_string(), path("recovered"));
    commands.run(&["recover", "--data-dir", &old, "--into", &new, "--yes"]).await.expect_exit(0);
    cluster[0].wipe();
    (cluster[0].plan.data_dir, cluster[0].plan.bootstrap) = (new.into(), String::new());
    cluster.start(0);
    cluster[0].wait_until_started().await;
    cluster.leader_of(&[0]).await;
    assert_values(&cold, KEYS, 1).await;
}

/// Nodes with a small cache, whose first values are cold.
pub(crate) async fn with_cold_values(nodes: usize) -> Cluster {
    let mut cluster = Cluster::planned(PROGRAM, nodes).await;
    (0..nodes).for_each(|node| cluster[node].plan.extra.extend(small_cache()));
    cluster.start_all();
    cluster.serves().await;
    write_values(cluster[0].client(), 0..KEYS).await;
    for node in 0..nodes {
        wait_for_cold_values(cluster[node].client()).await;
    }
    cluster
}

/// Overwrites a byte of one of the first values, within its compressed frame.
fn damage_value(directory: &Path, number: usize) {
    let file = fs::OpenOptions::new().write(true).open(value_file(directory)).expect("opens");
    file.write_all_at(b"!", 512 + number as u64 * 1_250 + 15).expect("writes");
}

#[tokio::test]
#[ignore = "second tier"]
async fn nodes_that_each_lose_another_value_get_it_from_the_others_without_a_restart() {
    let cluster = with_cold_values(3).await;
    (0..3).for_each(|node| damage_value(&cluster[node].plan.data_dir, node));
    // The entry needs the value that the first node has lost.
    let put = json!({ "key": base64(key(0)), "value": base64(value(0, 1)), "want_previous": true });
    let txn = json!({ "success": [{ "put": put }] });
    let replaced = cluster[1].client().post("/v1/txn", &txn).key("once").response().await;
    assert!(replaced.expect_status(200).text().contains(&base64(value(0, 0))));
    for node in 0..3 {
        let client = cluster[node].client();
        until("the repair", async || {
            client.post("/v1/scrub", &json!({})).response().await;
            let events = client.request("GET", "/v1/repairs").response().await.text();
            assert!(!events.contains("restarting"), "{events}");
            if events.contains("needs no value of") { Ok(()) } else { Err(events) }
        })
        .await;
        assert_values(client, KEYS, 1).await;
        let kept = cluster[node].plan.data_dir.join(format!("damaged-1-values-{:020}", 1));
        assert!(kept.exists(), "{} is missing", kept.display());
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_sole_node_refuses_only_the_requests_that_need_its_lost_value() {
    let cluster = with_cold_values(1).await;
    let client = cluster[0].client();
    damage_value(&cluster[0].plan.data_dir, 0);
    let put = json!({ "key": base64(key(0)), "value": base64(value(0, 1)), "want_previous": true });
    let refused = client.post("/v1/txn", &json!({ "success": [{ "put": put }] })).response().await;
    assert!(refused.expect_status(503).text().contains("value_unreadable"));

    let watch = async |query| Watch::open(client, query, None).await.expect("opens");
    let mut with_previous = watch("key=k/000&previous=true").await;
    let mut without = watch("key=k/000").await;
    client.put(&key(0), value(0, 1)).response().await.expect_status(200);
    assert!(without.change().await.events[0].value == value(0, 1));
    let cancelled = Message::Cancelled { reason: "value_unreadable".to_owned() };
    let mut message = with_previous.next(WAIT_TIMEOUT).await;
    while matches!(message, Ok(Message::Progress { .. })) {
        message = with_previous.next(WAIT_TIMEOUT).await;
    }
    assert_eq!(message, Ok(cancelled));
    assert_values(client, KEYS, 1).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_stored_example_with_a_value_file_opens_and_a_damaged_value_fails_only_its_reads() {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    unpack(EXAMPLE, cluster.directory());
    cluster[0].plan.bootstrap = String::new();
    cluster.start_all();
    cluster[0].wait_until_started().await;
    cluster.leader().await;
    let client = cluster[0].client().clone();
    assert_values(&client, 120, 1).await;

    let file = value_file(&cluster[0].plan.data_dir);
    let mut bytes = fs::read(&file).expect("it was unpacked");
    let at = bytes.windows(10).position(|it| it == b"001 of 00;").expect("the value is cold");
    bytes[at] ^= 1;
    fs::write(&file, bytes).expect("the directory is ours");
    client.get(&key(1)).response().await.expect_problem(503, "value_unreadable");
    assert_eq!(client.get(&key(2)).response().await.expect_status(200).text(), value(2, 0));
    client.put(&key(1), "new").response().await.expect_status(200);

    cluster[0].signal(Signal::Terminate);
    assert_eq!(cluster[0].ended().await, 0);
    let directory = cluster[0].plan.data_dir.display().to_string();
    let checked = CommandLine::new(PROGRAM).run(&["doctor", "--data-dir", &directory]).await;
    assert!(checked.expect_exit(1).stdout.contains("values-00000000000000000001"));
}
