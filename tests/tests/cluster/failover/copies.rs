//! Directories that were copied while their nodes ran, and are all that is left.
//!
//! With `MAINSTAY_ALL_DAMAGE=1` the files are copied in every order, and the verdicts are printed.
#![expect(clippy::print_stdout, reason = "the verdicts are the result of the whole matrix")]

use std::{
    fs,
    path::{Path, PathBuf},
};

use mainstay_tests::{Cluster, CommandLine, Node, Signal, base64, until};
use serde_json::json;

use crate::{
    PROGRAM,
    cluster::{
        cold_values::{
            KEYS, key, small_cache, value, wait_for_cold_values, with_cold_values, write_values,
        },
        failover::damaged_files::starts,
    },
};

/// The kinds of files that change, by the beginning of their names.
const KINDS: [&str; 4] = ["log-", "snapshot-", "values-", "vote-"];

/// The keys that are written before each kind is copied; more than the cache holds.
const KEYS_PER_STEP: usize = 125;

/// Copies the files whose names begin with `prefix`.
fn copy_files(from: &Path, to: &Path, prefix: &str) {
    fs::create_dir_all(to).expect("is created");
    for entry in fs::read_dir(from).expect("lists").map(|entry| entry.expect("lists")) {
        if entry.path().is_file() && entry.file_name().to_string_lossy().starts_with(prefix) {
            // As for a backup program, a file may be gone by now.
            let _vanished = fs::copy(entry.path(), to.join(entry.file_name()));
        }
    }
}

/// Copies the directory of a running node as of one moment, like a snapshot of its volume.
fn snapshot_volume(node: &Node, name: &str) -> PathBuf {
    let copy = node.plan.data_dir.with_extension(name);
    node.signal(Signal::Stop);
    copy_files(&node.plan.data_dir, &copy, "");
    node.signal(Signal::Continue);
    copy
}

/// For each kind of file, the step at which it is copied.
fn orders() -> Vec<[usize; 4]> {
    if std::env::var_os("MAINSTAY_ALL_DAMAGE").is_none() {
        return vec![[0, 1, 2, 3], [3, 2, 1, 0], [1, 0, 2, 3]];
    }
    let all = (0..256).map(|number| [number % 4, number / 4 % 4, number / 16 % 4, number / 64]);
    all.filter(|steps| (0..4).all(|step| steps.contains(&step))).collect()
}

/// Does what the refused start of `node` advises, and starts the new cluster. Returns the keys that
/// were given up with their values; `None` if the start has said that nothing is intact.
pub(crate) async fn recover_as_advised(cluster: &mut Cluster, at: usize) -> Option<Vec<String>> {
    assert_eq!(cluster[at].ended().await, 1);
    let log = cluster[at].log();
    let refusal = log.lines().rfind(|line| line.contains("the node cannot start")).expect(&log);
    if refusal.contains("no revision is intact") {
        return None;
    }
    let directory = cluster[at].plan.data_dir.display().to_string();
    let command = format!("mainstay recover --data-dir {directory} --accept-loss");
    assert!(refusal.contains(&command), "{refusal}");
    let commands = CommandLine::new(PROGRAM);
    let words = ["recover", "--data-dir", &directory, "--yes", "--output", "json", "--accept-loss"];
    let unasked = commands.run(&words[..6]).await;
    assert!(unasked.expect_exit(1).stderr.contains("--accept-loss"), "{}", unasked.stderr);
    let report = commands.run(&words).await.expect_exit(0).json();
    let revision = report["revision"].as_str().expect("has a revision");
    assert!(refusal.contains(&format!("Revisions up to {revision} are intact")), "{refusal}");
    assert_eq!(report["may_lose_writes"], true);
    cluster[at].plan.data_dir = report["into"].as_str().expect("has a directory").into();
    cluster[at].plan.bootstrap.clear();
    cluster.start(at);
    cluster[at].client().get("any").until_available().await;
    Some(serde_json::from_value(report["lost_keys"].clone()).expect("has a list of keys"))
}

/// Asserts that the node has the first keys that were written, but for `lost_keys`; returns how many.
pub(crate) async fn assert_prefix(node: &Node, lost_keys: &[String]) -> usize {
    let pairs = node.client().pairs("k/").await;
    let kept = (0..).filter(|number| !lost_keys.contains(&key(*number)));
    for (pair, number) in pairs.iter().zip(kept) {
        assert!(pair["key"] == base64(key(number)), "{number} is missing");
        assert!(pair["value"] == base64(value(number, 0)), "{number} is wrong");
    }
    pairs.len() + lost_keys.len()
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_copy_of_a_running_node_in_any_order_of_files_starts_or_is_recovered() {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    cluster[0].plan.extra.extend(small_cache());
    cluster.start_all();
    cluster.serves().await;
    let client = cluster[0].client().clone();
    client.wait_for_newest_format().await;
    let mut steps = Vec::new();
    for step in 0..KINDS.len() {
        write_values(&client, step * KEYS_PER_STEP..(step + 1) * KEYS_PER_STEP).await;
        wait_for_cold_values(&client).await;
        if step % 2 == 0 {
            client.post("/v1/snapshot", &json!({})).response().await.expect_status(200);
        }
        steps.push(snapshot_volume(&cluster[0], &format!("step-{step}")));
    }
    for (number, order) in orders().into_iter().enumerate() {
        cluster[0].kill().await;
        let copy = cluster.directory().join(format!("copy-{number}"));
        let unchanging = ["folder", "secret"].into_iter().zip([0, 0]);
        for (prefix, step) in KINDS.into_iter().zip(order).chain(unchanging) {
            copy_files(&steps[step], &copy, prefix);
        }
        cluster[0].plan.data_dir = copy;
        cluster.start(0);
        let (verdict, lost_keys) = if starts(&mut cluster[0]).await {
            ("starts", Vec::new())
        } else {
            (
                "is recovered",
                recover_as_advised(&mut cluster, 0).await.expect("a snapshot is intact"),
            )
        };
        cluster.serves().await;
        let keys = assert_prefix(&cluster[0], &lost_keys).await;
        println!(
            "{KINDS:?} at {order:?} {verdict}: {keys} keys, {} without values",
            lost_keys.len()
        );
        assert!(keys >= KEYS_PER_STEP, "all files were copied after the first step");
        assert!(
            lost_keys.is_empty() || order[2] < order[1],
            "the values are newer than the snapshot"
        );
    }
}

#[tokio::test]
async fn a_copy_whose_vote_is_terms_older_than_its_log_starts() {
    let mut cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client().clone();
    let copy = cluster.directory().join("copy");
    cluster[0].kill().await;
    copy_files(&cluster[0].plan.data_dir, &copy, "vote-");
    for _term in 0..2 {
        cluster.start(0);
        client.put("key", "value").until_available().await.expect_status(200);
        cluster[0].kill().await;
    }
    for prefix in ["folder", "secret", "log-", "snapshot-"] {
        copy_files(&cluster[0].plan.data_dir, &copy, prefix);
    }
    cluster[0].plan.data_dir = copy;
    cluster.start(0);
    assert_eq!(client.get("key").until_available().await.text(), "value");
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_directory_that_lacks_one_write_is_preferred_to_one_that_has_lost_its_values() {
    let mut cluster = with_cold_values(3).await;
    for client in cluster.clients() {
        client.get(&key(KEYS - 1)).until_available().await.expect_status(200);
        wait_for_cold_values(&client).await;
        client.post("/v1/snapshot", &json!({})).response().await.expect_status(200);
    }
    cluster[1].kill().await;
    cluster[0].client().put("last", "write").until_available().await.expect_status(200);
    cluster.kill_all().await;
    let without_values = cluster.directory().join("copy");
    for prefix in ["folder", "secret", "vote-", "log-", "snapshot-"] {
        copy_files(&cluster[0].plan.data_dir, &without_values, prefix);
    }
    let [ahead, behind] =
        [&without_values, &cluster[1].plan.data_dir].map(|path| path.display().to_string());
    let command = format!(
        "recover --data-dir {ahead} --data-dir {behind} --accept-loss --dry-run --output json"
    );
    let words: Vec<_> = command.split(' ').collect();
    let report = CommandLine::new(PROGRAM).run(&words).await.expect_exit(0).json();
    assert_eq!(report["lost_keys"], json!([]), "{report}");
}

#[tokio::test]
#[ignore = "second tier"]
async fn volumes_of_an_idle_cluster_that_are_restored_have_lost_no_write() {
    let mut cluster = Cluster::three(PROGRAM).await;
    let client = cluster[2].client().clone();
    client.wait_for_newest_format().await;
    client.put("key", "value").response().await.expect_status(200);
    // While a lease exists, the leader writes the ticks of its clock.
    client.grant_lease(3_600_000).await;
    let applied = async |node: &Node| -> u64 {
        let view = node.client().request("GET", "/v1/cluster").until_available().await.json();
        view["node"]["applied_index"]
            .as_str()
            .and_then(|index| index.parse().ok())
            .expect("has one")
    };
    let wait_for_ticks = async || {
        let before = applied(&cluster[2]).await;
        until("ticks", async || {
            let now = applied(&cluster[2]).await;
            if now >= before + 3 { Ok(()) } else { Err(now) }
        })
        .await;
    };
    wait_for_ticks().await;
    let mut copies =
        vec![snapshot_volume(&cluster[0], "copy"), snapshot_volume(&cluster[1], "copy")];
    wait_for_ticks().await;
    copies.push(snapshot_volume(&cluster[2], "copy"));
    cluster.kill_all().await;
    for (at, copy) in copies.into_iter().enumerate() {
        cluster[at].plan.data_dir = copy;
    }
    cluster.start(0);
    cluster.start(1);
    cluster[0].client().put("later", "yes").until_available().await.expect_status(200);
    cluster.start(2);
    let commands = CommandLine::new(PROGRAM);
    until("the repair", async || {
        let repairs = commands.run(&["repairs", "--endpoints", &cluster.endpoints()]).await.stdout;
        assert!(!repairs.contains("has lost acknowledged writes"), "{repairs}");
        if repairs.contains("has started again and caught up") { Ok(()) } else { Err(repairs) }
    })
    .await;
    cluster.serves().await;
    for at in 0..3 {
        for (key, value) in [("key", "value"), ("later", "yes")] {
            assert_eq!(cluster[at].client().get(key).until_available().await.text(), value);
        }
    }
}
