//! Tests that nodes which have lost their disks neither forget, fork nor leak the history in their archive.

use std::{
    fs,
    os::unix::fs::{MetadataExt as _, symlink},
    path::Path,
};

use mainstay_tests::{Client, Cluster, CommandLine, Node, Signal, until};
use serde_json::{Value, json};

use super::{
    archive::{archived, wait_until_archived},
    pair_rules::until_rule,
    quorum_loss::copy_of,
};
use crate::{
    PROGRAM,
    cluster::{
        cli::{doctor::diagnosed, refused_starts::assert_refused},
        security::users::{enable_for_root_and_ann, log_in},
    },
};

/// A running cluster in which every acknowledged write is archived, and the directory of its archive.
async fn archived_cluster(nodes: usize) -> (Cluster, String) {
    let mut cluster = Cluster::planned(PROGRAM, nodes).await;
    let archive = cluster.directory().join("archive").display().to_string();
    for at in 0..nodes {
        let options = ["--archive", &archive, "--archive-ack", "after"];
        cluster[at].plan.extra.extend(options.map(str::to_owned));
    }
    cluster.start_all();
    cluster.serves().await;
    cluster[0].client().put("app/k", "old").until_available().await.expect_status(200);
    (cluster, archive)
}

async fn lose_all_disks(cluster: &mut Cluster) {
    cluster.kill_all().await;
    (0..cluster.len()).for_each(|at| cluster[at].wipe());
}

/// Waits until `node` is not ready, and its log and its readiness have these words. Returns the readiness.
async fn waits_with(node: &Node, words: &str) -> String {
    until(words, async || match node.client().request("GET", "/readyz").send().await {
        Ok(it) if it.status == 503 && it.text().contains(words) && node.log().contains(words) => {
            Ok(it.text())
        }
        other => Err(format!("{:?}: {}", other.map(|it| it.text()), node.log())),
    })
    .await
}

async fn restore_into(node: &Node, archive: &str) {
    let into = node.plan.data_dir.display().to_string();
    let words = ["restore", "--from", archive, "--into", &into, "--name", &node.plan.name, "--yes"];
    CommandLine::new(PROGRAM).run(&words).await.expect_exit(0);
}

/// Replaces the files of a stopped node with a copy of `image`.
fn roll_back(node: &Node, image: &Path) {
    fs::remove_dir_all(&node.plan.data_dir).expect("is there");
    copy_of(image, &node.plan.data_dir);
}

/// Writes a configuration file of the first node, with this archive or, if that is empty, none.
fn config_file(cluster: &Cluster, archive: &str) -> String {
    let (path, data_dir) = (cluster.directory().join("n1.toml"), &cluster[0].plan.data_dir);
    let text = format!("name = 'n1'\ndata_dir = '{}'\narchive = '{archive}'", data_dir.display());
    fs::write(&path, text).expect("is written");
    path.display().to_string()
}

async fn status_of_read(client: &Client, token: &str) -> u16 {
    client.get("app/k").header("Authorization", token).until_available().await.status
}

#[tokio::test]
#[ignore = "second tier"]
async fn emptied_nodes_wait_for_a_restore_and_only_one_restored_node_takes_writes() {
    let (mut cluster, archive) = archived_cluster(3).await;
    lose_all_disks(&mut cluster).await;
    cluster.start_all();
    waits_with(&cluster[0], "mainstay restore --config").await;
    diagnosed(&cluster.endpoints(), "founding", &["mainstay restore", "start_anew_after"]).await;

    cluster.kill_all().await;
    for at in 0..2 {
        restore_into(&cluster[at], &archive).await;
        // Without the list, only the archive can keep the two apart.
        cluster[at].plan.bootstrap = String::new();
    }
    cluster.start(1);
    cluster[1].client().put("new", "1").until_available().await.expect_status(200);
    assert_eq!(cluster[1].client().get("app/k").response().await.text(), "old");
    cluster.start(0);
    diagnosed(cluster[0].client().url(), "fenced", &["has taken the old cluster's place"]).await;
    cluster[0].client().put("new", "0").response().await.expect_problem(503, "read_only");
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_option_that_starts_anew_does_not_act_again_when_the_new_cluster_loses_its_disk() {
    let (mut cluster, _archive) = archived_cluster(1).await;
    let old = cluster[0].client().get("app/k").response().await;
    let old_id = old.header("Mainstay-Cluster-Id");
    lose_all_disks(&mut cluster).await;
    // A single node on loopback needs no list, also after it has waited in an earlier start.
    cluster[0].plan.bootstrap = String::new();
    cluster.start(0);
    waits_with(&cluster[0], &format!("start_anew_after to {old_id}")).await;

    cluster.kill_all().await;
    cluster[0].plan.extra.push(format!("--start-anew-after={old_id}"));
    cluster.start(0);
    let new = cluster[0].client().put("new", "1").until_available().await;
    let new_id = new.expect_status(200).header("Mainstay-Cluster-Id");
    cluster[0].client().get("app/k").response().await.expect_status(404);
    lose_all_disks(&mut cluster).await;
    cluster.start(0);
    waits_with(&cluster[0], &format!("start_anew_after to {new_id} ")).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_founder_waits_while_its_archive_cannot_be_read() {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    let archive = cluster.directory().join("archive");
    symlink("archive", &archive).expect("the directory is ours");
    cluster[0].plan.extra.push(format!("--archive={}", archive.display()));
    cluster.start(0);
    waits_with(&cluster[0], "shows that there is no earlier one").await;
    fs::remove_file(&archive).expect("is there");
    fs::create_dir(&archive).expect("the directory is ours");
    cluster.serves().await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn no_token_crosses_a_restore_and_a_copy_without_the_archive_leaves_the_original_alone() {
    let (mut cluster, archive) = archived_cluster(1).await;
    let original = cluster[0].client().clone();
    enable_for_root_and_ann(&original).await;
    let of_original = log_in(&original, "root", "top").await;

    let at = cluster.plan_joining("copy", 0);
    cluster[at].plan.extra.clear();
    restore_into(&cluster[at], &archive).await;
    cluster.start(at);
    cluster[at].wait_until_started().await;
    let copy = cluster[at].client().clone();
    let of_copy = log_in(&copy, "root", "top").await;

    cluster[0].kill().await;
    cluster.start(0);
    cluster[0].wait_until_started().await;
    for (client, own, other) in
        [(&original, &of_original, &of_copy), (&copy, &of_copy, &of_original)]
    {
        assert_eq!(status_of_read(client, own).await, 200);
        assert_eq!(status_of_read(client, other).await, 401);
        let write = client.put("app/k", "new").header("Authorization", own);
        write.until_available().await.expect_status(200);
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_restored_node_without_a_site_name_does_not_stop_the_named_original() {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    let archive = cluster.directory().join("archive").display().to_string();
    let options = [format!("--archive={archive}"), "--archive-ack=after".to_owned()];
    cluster[0].plan.extra.extend(options.iter().cloned().chain(["--site=production".to_owned()]));
    cluster.start(0);
    cluster[0].client().put("app/k", "old").until_available().await.expect_status(200);

    let at = cluster.plan_joining("copy", 0);
    cluster[at].plan.extra = options.into();
    restore_into(&cluster[at], &archive).await;
    cluster.start(at);
    diagnosed(cluster[at].client().url(), "fenced", &["it has no site name"]).await;
    cluster[0].client().put("app/k", "new").until_available().await.expect_status(200);
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_founder_that_has_lost_its_site_name_waits_beside_the_named_cluster() {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    let archive = format!("--archive={}", cluster.directory().join("archive").display());
    let options = [&archive, "--archive-ack=after", "--site=production"];
    cluster[0].plan.extra.extend(options.map(str::to_owned));
    cluster.start(0);
    cluster[0].client().put("app/k", "old").until_available().await.expect_status(200);

    lose_all_disks(&mut cluster).await;
    cluster[0].plan.extra.pop();
    cluster.start(0);
    waits_with(&cluster[0], "founds no empty cluster").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_restore_of_a_cluster_that_was_given_up_stops_the_one_that_started_anew() {
    let (mut cluster, archive) = archived_cluster(1).await;
    let old = cluster[0].client().get("app/k").response().await;
    let old_id = old.header("Mainstay-Cluster-Id");
    lose_all_disks(&mut cluster).await;
    cluster[0].plan.extra.push(format!("--start-anew-after={old_id}"));
    cluster.start(0);
    cluster[0].client().put("anew", "1").until_available().await.expect_status(200);
    // Anything that it archives between the restore and the claim would fence the restored cluster.
    cluster[0].signal(Signal::Stop);

    let at = cluster.plan_joining("back", 0);
    cluster[at].plan.extra = vec![format!("--archive={archive}"), "--archive-ack=after".to_owned()];
    let into = cluster[at].plan.data_dir.display().to_string();
    let commands = CommandLine::new(PROGRAM);
    let restore = ["restore", "--from", &archive, "--into", &into, "--name", "back", "--yes"];
    let restore = [&restore[..], &["--cluster", old_id]].concat();
    assert!(commands.run(&restore).await.expect_exit(1).stderr.contains("--accept-loss"));
    commands.run(&[&restore[..], &["--accept-loss"]].concat()).await.expect_exit(0);
    cluster.start(at);
    cluster[at].client().put("later", "1").until_available().await.expect_status(200);
    cluster[0].signal(Signal::Continue);
    diagnosed(cluster[0].client().url(), "fenced", &["has taken its place"]).await;

    let earlier = ["restore", "--from", &archive, "--revision=2", "--dry-run", "--output=json"];
    assert_eq!(commands.run(&earlier).await.expect_exit(0).json()["cluster_id"], old_id);
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_rolled_back_disk_gets_the_later_writes_from_its_archive_or_has_its_own_listed() {
    let (mut cluster, archive) = archived_cluster(1).await;
    until_rule(cluster[0].client(), "stored", true.into()).await;
    cluster.kill_all().await;
    let image = copy_of(&cluster[0].plan.data_dir, &cluster.directory().join("image"));
    cluster.start(0);
    for key in ["archived-1", "archived-2"] {
        cluster[0].client().put(key, "1").until_available().await.expect_status(200);
    }
    cluster.kill_all().await;
    let (commands, image_text) = (CommandLine::new(PROGRAM), image.display().to_string());
    let recover = ["recover", "--data-dir", &image_text, "--dry-run", "--output=json"];
    assert_eq!(commands.run(&recover).await.expect_exit(0).json()["source"], "archive");

    // Without its archive, the node takes another write under the number of an archived one.
    let options = std::mem::take(&mut cluster[0].plan.extra);
    roll_back(&cluster[0], &image);
    cluster.start(0);
    cluster[0].wait_until_started().await;
    let apply = ["dr", "pair", "apply", "--endpoints", &cluster.endpoints()];
    commands.run(&apply).await.expect_exit(0);
    cluster[0].client().put("only-here", "1").until_available().await.expect_status(200);
    cluster.kill_all().await;
    let (config, data_dir) = (config_file(&cluster, &archive), &cluster[0].plan.data_dir);
    let restore = ["restore", "--config", &config, "--yes", "--accept-loss"];
    commands.run(&restore).await.expect_exit(0);
    let replaced = data_dir.join("before-forced-1").display().to_string();
    let lost = commands.run(&["lost-writes", "--data-dir", &replaced]).await;
    assert!(lost.expect_exit(0).stdout.contains("only-here"), "{lost:?}");
    assert!(!lost.stdout.contains("app/k"), "{lost:?}");

    roll_back(&cluster[0], &image);
    cluster[0].plan.extra = [options, vec!["--force-new-cluster".to_owned()]].concat();
    cluster.start(0);
    cluster[0].client().put("later", "1").until_available().await.expect_status(200);
    cluster[0].client().get("archived-2").response().await.expect_status(200);
}

#[tokio::test]
async fn a_cluster_that_finds_its_disk_rolled_back_takes_no_writes_until_it_is_recovered() {
    let mut cluster = archived(1, |it| it.join("archive").display().to_string()).await;
    cluster.start_all();
    wait_until_archived(&cluster).await;
    cluster.kill_all().await;
    let image = copy_of(&cluster[0].plan.data_dir, &cluster.directory().join("image"));
    cluster.start_all();
    wait_until_archived(&cluster).await;
    cluster.kill_all().await;
    roll_back(&cluster[0], &image);
    cluster.start_all();
    diagnosed(&cluster.endpoints(), "forked", &["put back"]).await;
    let client = cluster[0].client().clone();
    client.put("again", "1").response().await.expect_problem(503, "read_only");
    client.get("last").response().await.expect_problem(503, "read_only");

    cluster.kill_all().await;
    let config = config_file(&cluster, &cluster.directory().join("archive").display().to_string());
    let recover = ["recover", "--config", &config, "--yes", "--force", "--accept-loss"];
    CommandLine::new(PROGRAM).run(&recover).await.expect_exit(0);
    cluster.start_all();
    client.put("again", "1").until_available().await.expect_status(200);
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_restore_that_gives_access_back_needs_consent() {
    let (mut cluster, archive) = archived_cluster(1).await;
    let (client, commands) = (cluster[0].client().clone(), CommandLine::new(PROGRAM));
    let saved = cluster.directory().join("open.snapshot").display().to_string();
    let save = ["snapshot", "save", &saved, "--endpoints", &cluster.endpoints()];
    commands.run(&save).await.expect_exit(0);
    let open = client.put("open", "1").response().await.expect_status(200).revision();
    enable_for_root_and_ann(&client).await;
    let root = log_in(&client, "root", "top").await;
    let write = async || {
        let written = client.put("app/k", "new").header("Authorization", &root).response().await;
        written.expect_status(200).revision()
    };
    let change = async |changes: &[Value]| {
        for change in changes {
            let request = client.post("/v1/auth", change).header("Authorization", &root);
            request.timeout_ms(60_000).response().await.expect_status(200);
        }
    };
    change(&[
        json!({"add_user": {"name": "bob", "password": "leaked"}}),
        json!({"add_user": {"name": "cat"}}),
        json!({"grant_role": {"user": "cat", "role": "app"}}),
        json!({"add_user": {"name": "dan"}}),
        json!({"grant_role": {"user": "dan", "role": "root"}}),
        json!({"add_user": {"name": "eve"}}),
    ])
    .await;
    let with_ann = write().await;
    write().await;
    change(&[
        json!({"delete_user": {"name": "ann"}}),
        json!({"change_password": {"name": "bob", "password": "fresh"}}),
        json!({"revoke_role": {"user": "cat", "role": "app"}}),
        json!({"revoke_role": {"user": "dan", "role": "root"}}),
        json!({"grant_role": {"user": "eve", "role": "app"}}),
    ])
    .await;
    let without_ann = write().await;
    write().await;
    cluster.kill_all().await;

    let restore = async |archive: &str, more: &[&str]| {
        let config = config_file(&cluster, archive);
        commands.run(&[&["restore", "--config", &config], more].concat()).await
    };
    let [open, with_ann, without_ann] = [open, with_ann, without_ann].map(|it| it.to_string());
    for (archive, point, price) in [
        (&*archive, ["--revision", &open], "open to everybody"),
        (&*archive, ["--revision", &with_ann], "was taken from them since: ann, bob, cat, dan."),
        (&*archive, ["--from", &saved], "open to everybody"),
        // Only the data directory knows.
        ("", ["--from", &saved], "open to everybody"),
    ] {
        let refused = restore(archive, &[&point[..], &["--yes"]].concat()).await;
        assert_refused(&refused, 1, &[price, "Nothing was done", "--accept-loss"]);
    }
    let plan = restore(&archive, &["--revision", &without_ann, "--dry-run", "-ojson"]).await;
    assert_eq!(plan.expect_exit(0).json()["losses"], json!([]));
    restore(&archive, &["--revision", &open, "--yes", "--accept-loss"]).await.expect_exit(0);
}

#[tokio::test]
async fn a_restore_over_a_data_directory_that_cannot_be_read_needs_consent() {
    let (mut cluster, archive) = archived_cluster(1).await;
    cluster.kill_all().await;
    let (config, commands) = (config_file(&cluster, &archive), CommandLine::new(PROGRAM));
    for entry in fs::read_dir(&cluster[0].plan.data_dir).expect("is there").flatten() {
        if entry.path().is_file() {
            fs::write(entry.path(), [0xff; 512]).expect("is written");
        }
    }
    let restore = ["restore", "--config", &config, "--yes"];
    assert_refused(&commands.run(&restore).await, 1, &["may have later writes", "--accept-loss"]);
    commands.run(&[&restore[..], &["--accept-loss"]].concat()).await.expect_exit(0);
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_node_that_starts_before_its_archive_is_mounted_does_not_archive_to_its_own_disk() {
    let mut cluster = archived(1, |it| it.join("archive").display().to_string()).await;
    let archive = cluster.directory().join("archive");
    // A link to another file system stands in for the mount, which would need root.
    let device = |path: &Path| fs::metadata(path).expect("is there").dev();
    let mut places = ["/dev/shm", "/var/tmp"].into_iter().map(Path::new);
    let place = places.find(|place| device(place) != device(cluster.directory()));
    let volume = tempfile::tempdir_in(place.expect("a second file system")).expect("is writable");
    symlink(volume.path(), &archive).expect("the directory is ours");
    cluster.start_all();
    wait_until_archived(&cluster).await;
    cluster.kill_all().await;

    fs::remove_file(&archive).and_then(|()| fs::create_dir(&archive)).expect("is replaced");
    cluster.start_all();
    cluster[0].client().put("unmounted", "1").until_available().await.expect_status(200);
    until("the outage of the archive", async || {
        assert_eq!(fs::read_dir(&archive).expect("is there").count(), 0, "it was written to");
        let state = cluster[0].client().request("GET", "/v1/backup").response().await.json();
        state["trouble"].as_str().is_some_and(|it| it.contains("mount that again")).ok_or(state)
    })
    .await;

    fs::write(archive.join(".new-archive"), "").expect("is written");
    wait_until_archived(&cluster).await;
}
