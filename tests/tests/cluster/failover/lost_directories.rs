//! Nodes whose whole directory is gone: while they were stopped, or while they run.

use std::fs;

use mainstay_tests::{Cluster, CommandLine, Node, Signal, until};
use serde_json::json;

use crate::{
    PROGRAM,
    cluster::cold_values::{KEYS, assert_values, small_cache, wait_for_cold_values, write_values},
};

/// Removes the directory of a running node in one step.
fn remove_directory(node: &Node) {
    node.signal(Signal::Stop);
    fs::remove_dir_all(&node.plan.data_dir).expect("is removed");
    node.signal(Signal::Continue);
}

/// Waits until the node has written all of its files again, and has no damage left.
async fn wait_until_restored(node: &Node) {
    until("the restored directory", async || {
        let entries = fs::read_dir(&node.plan.data_dir).into_iter().flatten().flatten();
        let names: Vec<_> = entries.map(|entry| entry.file_name()).collect();
        let has = |prefix| names.iter().any(|name| name.to_string_lossy().starts_with(prefix));
        let is_complete = ["LOCK", "folder", "secret", "vote-", "log-", "snapshot-"].map(has);
        let words = ["status", "--endpoints", node.client().url()];
        let status = CommandLine::new(PROGRAM).run(&words).await.stdout;
        let is_restored = is_complete == [true; 6] && status.contains("Healthy");
        if is_restored { Ok(()) } else { Err(format!("{names:?}\n{status}")) }
    })
    .await;
}

#[tokio::test]
async fn an_idle_leader_restores_its_deleted_directory_and_starts_from_it() {
    let mut cluster = Cluster::three(PROGRAM).await;
    cluster[0].client().put("app/colour", "blue").response().await.expect_status(200);
    let leader = cluster.leader().await;
    remove_directory(&cluster[leader]);
    wait_until_restored(&cluster[leader]).await;
    cluster[leader].client().put("app/size", "9").response().await.expect_status(200);
    cluster[leader].kill().await;
    cluster.start(leader);
    cluster.serves().await;
    cluster[leader].client().get("app/colour").response().await.expect_status(200);
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_sole_member_restores_its_deleted_directory_with_its_cold_values() {
    let mut cluster = sole_member_with_cold_values().await;
    remove_directory(&cluster[0]);
    wait_until_restored(&cluster[0]).await;
    cluster[0].kill().await;
    cluster.start(0);
    cluster.serves().await;
    assert_values(cluster[0].client(), KEYS, 0).await;
}

async fn sole_member_with_cold_values() -> Cluster {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    cluster[0].plan.extra.extend(small_cache());
    cluster.start_all();
    cluster.serves().await;
    write_values(cluster[0].client(), 0..KEYS).await;
    wait_for_cold_values(cluster[0].client()).await;
    cluster
}

#[tokio::test]
async fn a_node_with_a_new_disk_answers_no_read_and_clients_move_on() {
    let mut cluster = Cluster::three(PROGRAM).await;
    cluster[0].client().put("app/colour", "blue").response().await.expect_status(200);
    cluster[2].kill().await;
    cluster[2].wipe();
    cluster.start(2);
    cluster[2].wait_until_started().await;
    let empty = cluster[2].client();
    for path in [
        "/v1/kv/app/colour?consistency=stale",
        "/v1/watch?prefix=app/&consistency=stale",
        "/v1/leases?consistency=stale",
        "/v1/snapshot?consistency=stale",
        "/v1/key-use?key=app/colour",
    ] {
        let problem = empty.request("GET", path).response().await.expect_problem(503, "not_ready");
        assert!(problem.detail.contains("does not have the data"), "{path}: {}", problem.detail);
    }
    let all = json!({ "key": "AA==", "range_end": "AA==", "serializable": true });
    for (path, request) in [
        ("/v3/kv/txn", json!({ "success": [{ "request_range": all }] })),
        ("/v3/kv/range", all),
        ("/v3/maintenance/hashkv", json!({})),
        ("/v3/cluster/member/list", json!({})),
    ] {
        empty.post(path, &request).response().await.expect_status(503);
    }
    let endpoints = [2, 0].map(|at| cluster[at].plan.url()).join(",");
    let words = ["get", "app/", "--prefix", "--consistency", "stale", "--endpoints", &endpoints];
    let listed = CommandLine::new(PROGRAM).run(&words).await;
    assert!(listed.expect_exit(0).stdout.contains("blue"), "{}", listed.stdout);
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_sole_member_without_its_directory_says_how_to_save_its_memory_and_that_works() {
    let mut cluster = sole_member_with_cold_values().await;
    let client = cluster[0].client().clone();
    // To the node this looks like a volume that was unmounted.
    let directory = &cluster[0].plan.data_dir;
    fs::rename(directory, directory.with_extension("away")).expect("is moved");
    let commands = CommandLine::new(PROGRAM);
    let advice = format!("snapshot save FILE --consistency stale --endpoints {}", client.url());
    let status = until("the advice", async || {
        let status = commands.run(&["status", "--endpoints", client.url()]).await.stdout;
        if status.contains(&advice) { Ok(status) } else { Err(status) }
    })
    .await;
    assert!(!status.contains("restart it. If"), "{status}");
    let file = commands.directory().join("saved").display().to_string();
    let save = advice.replace("FILE", &file);
    commands.run(&save.split(' ').collect::<Vec<_>>()).await.expect_exit(0);
    cluster[0].kill().await;
    let into = cluster[0].plan.data_dir.display().to_string();
    let name = cluster[0].plan.name.clone();
    commands
        .run(&["restore", "--from", &file, "--into", &into, "--name", &name, "--yes"])
        .await
        .expect_exit(0);
    cluster.start(0);
    cluster.serves().await;
    assert_values(&client, KEYS, 0).await;
}
