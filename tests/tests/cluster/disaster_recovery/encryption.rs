//! Tests encrypted archives and saved snapshots with real processes: beginning to use a key,
//! rotating it, and having the wrong one.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path};

use mainstay_tests::{Cluster, CommandLine, until};
use serde_json::Value;

use crate::{
    PROGRAM,
    cluster::{
        cli::{doctor::diagnosed, refused_starts::assert_refused},
        disaster_recovery::{
            archive::{archived, wait_until_archived},
            pair_rules::until_rule,
        },
        released::unpack,
    },
};

const FAILED: i32 = 1;
const USAGE: i32 = 2;
const KEY_FILE: &str = "--archive-key-file";

/// An example of encrypted format 1: a key file, a saved snapshot, and the archive of a pair of
/// sites that began in the clear, took a key, rotated it, and lost a write in a failover.
const EXAMPLE: &[u8] = include_bytes!("../released/encrypted-1.tar.gz");

/// A value that compression leaves as it is.
const SECRET: &str = "Xq7-pT2_wZ9+kLm4";

fn text(path: &Path) -> String {
    path.display().to_string()
}

fn mode(path: &str) -> u32 {
    fs::metadata(path).expect("is there").permissions().mode() & 0o777
}

/// Whether the file, or any file below the directory, contains [`SECRET`].
fn reveals_the_secret(path: &Path) -> bool {
    if let Ok(entries) = fs::read_dir(path) {
        return entries.flatten().any(|entry| reveals_the_secret(&entry.path()));
    }
    fs::read(path).is_ok_and(|bytes| bytes.windows(SECRET.len()).any(|at| at == SECRET.as_bytes()))
}

/// Makes a key file; returns its path and the id of its key.
async fn new_key(commands: &CommandLine, name: &str, more: &[&str]) -> (String, String) {
    let path = text(&commands.directory().join(name));
    let made = commands.run(&[&["backup", "key", "new", &path], more].concat()).await;
    let id = made.expect_exit(0).stdout.split('\t').next().expect("an id").to_owned();
    (path, id)
}

async fn restart(cluster: &mut Cluster, key_file: Option<&str>) {
    cluster.kill_all().await;
    let options = &mut cluster[0].plan.extra;
    options.retain(|option| !option.starts_with(KEY_FILE));
    options.extend(key_file.map(|path| format!("{KEY_FILE}={path}")));
    cluster.start_all();
    cluster.serves().await;
}

async fn get(cluster: &Cluster, path: &str) -> Value {
    cluster[0].client().request("GET", path).response().await.expect_status(200).json()
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_clear_archive_takes_a_key_and_then_another_and_stays_readable() {
    let commands = CommandLine::new(PROGRAM);
    let mut cluster = archived(1, |directory| text(&directory.join("archive"))).await;
    let (archive, endpoints) = (cluster.directory().join("archive"), cluster.endpoints());
    let run =
        async |words: &[&str]| commands.run(&[words, &["--endpoints", &endpoints]].concat()).await;
    restart(&mut cluster, None).await;
    wait_until_archived(&cluster).await;
    let clear_revision = get(&cluster, "/v1/backup").await["newest"]["revision"].clone();
    assert!(run(&["doctor"]).await.stdout.contains("password hashes in the clear"));

    let (keys, first) = new_key(&commands, "keys", &["--accept-unencrypted"]).await;
    assert_eq!(mode(&keys), 0o600);
    restart(&mut cluster, Some(&keys)).await;
    cluster[0].client().put("secret", SECRET).response().await.expect_status(200);
    wait_until_archived(&cluster).await;
    assert!(run(&["doctor"]).await.stdout.contains(&format!("encrypted with the key {first}")));

    let old_keys = text(&commands.directory().join("old keys"));
    fs::copy(&keys, &old_keys).expect("is copied");
    run(&["backup", "key", "add", &keys]).await.expect_exit(0);
    let lines = fs::read_to_string(&keys).expect("is text");
    let (older, newest) = lines.trim_end().rsplit_once('\n').expect("has lines");
    fs::write(&keys, format!("{newest}\n{older}\n")).expect("is written");
    restart(&mut cluster, Some(&keys)).await;
    run(&["backup", "now"]).await.expect_exit(0);
    wait_until_archived(&cluster).await;
    let state = get(&cluster, "/v1/backup").await;
    let second = state["keys"][0].as_str().expect("an id");
    assert_eq!(state["keys"], serde_json::json!([second, first, "clear"]));
    assert!(!reveals_the_secret(&archive));

    let from = text(&archive);
    let restore = ["restore", "--from", &from, "--dry-run"];
    for point in [&["--revision", clear_revision.as_str().expect("a number")][..], &[]] {
        commands.run(&[&restore, point, &[KEY_FILE, &keys]].concat()).await.expect_exit(0);
    }
    let put_back = ["restore-keys", "--prefix", "secret", "--time", "1ms ago", "--dry-run"];
    for words in [&["backup", "verify"][..], &["backup", "list"], &put_back] {
        run(&[words, &[KEY_FILE, &keys]].concat()).await.expect_exit(0);
        let without_key = run(&[words, &["--from", &from]].concat()).await;
        assert_refused(&without_key, FAILED, &[second, "no key file", KEY_FILE]);
        let with_old_key = run(&[words, &[KEY_FILE, &old_keys]].concat()).await;
        assert_refused(&with_old_key, FAILED, &[second, &format!("has only {first}")]);
        let at_node = run(words).await;
        at_node.expect_exit(0);
        assert!(at_node.stderr.contains("a node of the cluster reads it"), "{}", at_node.stderr);
    }
    let outdated = commands.run(&[&restore[..], &[KEY_FILE, &old_keys]].concat()).await;
    assert_refused(&outdated, FAILED, &[second, &format!("has only {first}")]);

    run(&["backup", "drills", "--start"]).await.expect_exit(0);
    let drill = until("a drill", async || {
        let drills = get(&cluster, "/v1/backup/drills").await;
        drills["drills"].get(0).cloned().ok_or("there is none yet")
    })
    .await;
    assert!(drill["error"].is_null(), "{drill}");
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_node_without_the_right_key_names_it_and_leaves_the_archive_as_it_is() {
    let commands = CommandLine::new(PROGRAM);
    let mut cluster = archived(1, |directory| text(&directory.join("archive"))).await;
    let (archive, endpoints) = (cluster.directory().join("archive"), cluster.endpoints());
    let (right, id) = new_key(&commands, "right", &["--encrypted-only"]).await;
    let (wrong, _id) = new_key(&commands, "wrong", &[]).await;
    restart(&mut cluster, Some(&right)).await;
    wait_until_archived(&cluster).await;
    for key_file in [None, Some(&*wrong)] {
        restart(&mut cluster, key_file).await;
        cluster[0].client().put("secret", SECRET).response().await.expect_status(200);
        let trouble = until("the trouble", async || {
            let state = get(&cluster, "/v1/backup").await;
            state["trouble"].as_str().map(str::to_owned).ok_or_else(|| state.to_string())
        })
        .await;
        assert!(trouble.contains(&id) && trouble.contains(KEY_FILE), "{trouble}");
        let base = commands.run(&["backup", "now", "--endpoints", &endpoints]).await;
        assert_refused(&base, FAILED, &["no base was archived", &id]);
    }
    restart(&mut cluster, Some(&right)).await;
    wait_until_archived(&cluster).await;
    assert!(!reveals_the_secret(&archive));
    commands
        .run(&["backup", "verify", "--from", &text(&archive), KEY_FILE, &right])
        .await
        .expect_exit(0);

    fs::write(&wrong, "hunter2").expect("is written");
    let data_dir = text(&commands.directory().join("data"));
    let addresses = ["--client-addr", "127.0.0.1:0", "--peer-addr", "127.0.0.1:0"];
    let serve = ["serve", "--data-dir", &data_dir, "--archive", &data_dir, KEY_FILE, &wrong];
    let refused = commands.run(&[&serve[..], &addresses].concat()).await;
    assert_refused(&refused, USAGE, &["archive_key_file", "line 1"]);
    assert!(!refused.stderr.contains("hunter2"), "{}", refused.stderr);
}

/// A node that has archived [`SECRET`] with a new key. Also returns the key's file and id.
async fn encrypting(commands: &CommandLine) -> (Cluster, String, String) {
    let mut cluster = archived(1, |directory| text(&directory.join("archive"))).await;
    let (keys, id) = new_key(commands, "keys", &[]).await;
    restart(&mut cluster, Some(&keys)).await;
    cluster[0].client().put("secret", SECRET).response().await.expect_status(200);
    until_rule(cluster[0].client(), "stored", true.into()).await;
    wait_until_archived(&cluster).await;
    (cluster, keys, id)
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_restored_node_without_the_key_names_it_and_archives_nothing_in_plain_text() {
    for has_recorded_rules in [true, false] {
        restore_and_start_without_the_key(has_recorded_rules).await;
    }
}

async fn restore_and_start_without_the_key(has_recorded_rules: bool) {
    let commands = CommandLine::new(PROGRAM);
    let (mut cluster, keys, id) = encrypting(&commands).await;
    let archive = cluster.directory().join("archive");
    let records = || {
        let list =
            |path: &Path| fs::read_dir(path).into_iter().flatten().flatten().map(|it| it.path());
        let files = list(&archive).flat_map(|chain| list(&chain.join("sites")));
        files.filter(|file| text(file).contains("/sites/rules-")).collect::<Vec<_>>()
    };
    until("the record of the rules", async || (!records().is_empty()).ok_or("there is none")).await;
    cluster.kill_all().await;
    cluster[0].wipe();
    if !has_recorded_rules {
        records().iter().for_each(|file| fs::remove_file(file).expect("is ours"));
    }
    let (from, into) = (text(&archive), text(&cluster[0].plan.data_dir));
    let restore = ["restore", "--from", &from, "--into", &into, KEY_FILE, &keys, "--yes"];
    commands.run(&restore).await.expect_exit(0);

    cluster[0].plan.extra.retain(|option| !option.starts_with(KEY_FILE));
    cluster.start(0);
    diagnosed(cluster[0].client().url(), "site_alarm", &[&id, KEY_FILE]).await;
    restart(&mut cluster, Some(&keys)).await;
    cluster[0].client().put("later", "1").until_available().await.expect_status(200);
    wait_until_archived(&cluster).await;
    assert!(!reveals_the_secret(&archive));
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_node_that_has_lost_its_key_option_begins_no_new_archive_in_plain_text_unless_asked() {
    let commands = CommandLine::new(PROGRAM);
    let (mut cluster, _keys, id) = encrypting(&commands).await;
    let (old, new) = (cluster.directory().join("archive"), cluster.directory().join("moved"));
    for option in &mut cluster[0].plan.extra {
        *option = option.replace(&text(&old), &text(&new));
    }
    restart(&mut cluster, None).await;
    until("the trouble", async || {
        let state = get(&cluster, "/v1/backup").await;
        state["trouble"].as_str().is_some_and(|it| it.contains(&id)).ok_or(state)
    })
    .await;
    let endpoints = cluster.endpoints();
    let run =
        async |words: &[&str]| commands.run(&[words, &["--endpoints", &endpoints]].concat()).await;
    assert_refused(&run(&["snapshot", "save", "-"]).await, FAILED, &[&id, "--unencrypted"]);
    assert!(!reveals_the_secret(&new));

    run(&["dr", "pair", "apply"]).await.expect_exit(0);
    until("a backup", async || reveals_the_secret(&new).ok_or("there is none yet")).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn encryption_ends_only_while_the_nodes_can_still_read_their_archive() {
    let commands = CommandLine::new(PROGRAM);
    let (mut cluster, keys, id) = encrypting(&commands).await;
    restart(&mut cluster, None).await;
    let refused = commands.run(&["dr", "pair", "apply", "--endpoints", &cluster.endpoints()]).await;
    assert_refused(&refused, FAILED, &[&id, "`clear`", "nothing was changed"]);

    let lines = fs::read_to_string(&keys).expect("is text");
    fs::write(&keys, format!("clear\n{lines}")).expect("is written");
    restart(&mut cluster, Some(&keys)).await;
    until_rule(cluster[0].client(), "archive_keys", serde_json::json!(["clear", id])).await;
    cluster[0].client().put("later", SECRET).response().await.expect_status(200);
    wait_until_archived(&cluster).await;
    assert!(reveals_the_secret(&cluster.directory().join("archive")));
}

#[tokio::test]
async fn a_saved_snapshot_is_private_and_with_a_key_encrypted_and_authenticated() {
    let commands = CommandLine::new(PROGRAM);
    let cluster = Cluster::one(PROGRAM).await;
    cluster[0].client().put("secret", SECRET).response().await.expect_status(200);
    // More than one piece of the reader.
    for key in ["a", "b", "c"] {
        cluster[0].client().put(key, "v".repeat(400_000)).response().await.expect_status(200);
    }
    let count = cluster[0].client().pairs("").await.len().to_string();
    let (keys, id) = new_key(&commands, "keys", &["--accept-unencrypted"]).await;
    let [clear, encrypted] =
        ["clear", "encrypted"].map(|name| text(&commands.directory().join(name)));
    let endpoints = cluster.endpoints();
    for (file, key_id) in [(&clear, None), (&encrypted, Some(&*id))] {
        let save = ["snapshot", "save", file, "--endpoints", &endpoints, KEY_FILE, &keys];
        commands.run(if key_id.is_some() { &save } else { &save[..5] }).await.expect_exit(0);
        assert_eq!((mode(file), reveals_the_secret(Path::new(file))), (0o600, key_id.is_none()));
        let status = commands.run(&["snapshot", "status", file, KEY_FILE, &keys, "-ojson"]).await;
        assert_eq!(status.expect_exit(0).json()["key_id"].as_str(), key_id);
        let restore = ["restore", "--from", file, KEY_FILE, &keys, "--dry-run", "-ojson"];
        assert_eq!(commands.run(&restore).await.expect_exit(0).json()["keys"], count);
    }

    let restore = async |file: &str, more: &[&str]| {
        commands.run(&[&["restore", "--from", file, "--dry-run"], more].concat()).await
    };
    assert_refused(&restore(&encrypted, &[]).await, FAILED, &[&id, "no key file"]);
    let (strict, other_id) = new_key(&commands, "strict", &[]).await;
    assert_refused(&restore(&encrypted, &[KEY_FILE, &strict]).await, FAILED, &[&id, &other_id]);
    assert_refused(&restore(&clear, &[KEY_FILE, &strict]).await, FAILED, &["is not encrypted"]);
    let bytes = fs::read(&encrypted).expect("is read");
    // After the first chunk, and within the last one.
    for len in [96 + 65_552, bytes.len() - 1] {
        fs::write(&encrypted, &bytes[..len]).expect("is written");
        let refused = restore(&encrypted, &[KEY_FILE, &keys]).await;
        assert_refused(&refused, FAILED, &["not complete", "another copy"]);
    }
}

#[tokio::test]
async fn a_cluster_that_encrypts_its_backups_is_saved_in_plain_text_only_on_request() {
    let commands = CommandLine::new(PROGRAM);
    let (cluster, keys, id) = encrypting(&commands).await;
    let endpoints = cluster.endpoints();
    let save = async |words: &[&str]| {
        commands.run(&[&["snapshot", "save", "--endpoints", &endpoints], words].concat()).await
    };
    let [clear, encrypted] =
        ["clear", "encrypted"].map(|name| text(&commands.directory().join(name)));
    for words in [&[&*clear][..], &["-"], &[&clear, "--consistency=stale"]] {
        let refused = save(words).await;
        assert_refused(&refused, FAILED, &[&id, "nothing was saved", KEY_FILE, "--unencrypted"]);
        assert!(refused.stdout.is_empty() && !Path::new(&clear).exists());
    }
    save(&[&clear, "--unencrypted", KEY_FILE, &keys]).await.expect_exit(USAGE);
    let saved = save(&[&clear, "--unencrypted", "-ojson"]).await;
    assert_eq!(saved.expect_exit(0).json()["key_id"], Value::Null);
    let saved = save(&[&encrypted, KEY_FILE, &keys, "-ojson"]).await;
    assert_eq!(saved.expect_exit(0).json()["key_id"], id);
}

#[tokio::test]
async fn lost_writes_are_not_listed_without_the_key_of_the_archive() {
    let commands = CommandLine::new(PROGRAM);
    let (mut cluster, keys, id) = encrypting(&commands).await;
    cluster.kill_all().await;
    let list = ["lost-writes", "--data-dir", &text(&cluster[0].plan.data_dir)];
    let refused = commands.run(&list).await;
    assert_refused(&refused, FAILED, &[&id, "no key file"]);
    assert_eq!(refused.stdout, "");
    let listed = commands.run(&[&list[..], &[KEY_FILE, &keys]].concat()).await;
    assert_refused(&listed, FAILED, &["no lost writes"]);
}

#[tokio::test]
async fn the_stored_example_of_encrypted_format_1_is_read_with_its_report_of_lost_writes() {
    let commands = CommandLine::new(PROGRAM);
    unpack(EXAMPLE, commands.directory());
    let [archive, snapshot, keys] =
        ["archive", "snapshot", "keys"].map(|name| text(&commands.directory().join(name)));
    let run = async |words: &[&str]| {
        commands.run(&[words, &[KEY_FILE, &keys, "-o", "json"]].concat()).await
    };
    for from in [&archive, &snapshot] {
        let restored = run(&["restore", "--from", from, "--dry-run"]).await;
        assert_eq!(restored.expect_exit(0).json()["keys"], "3", "{from}");
    }
    run(&["backup", "verify", "--from", &archive]).await.expect_exit(0);
    let lost = run(&["backup", "lost-writes", "--from", &archive]).await.expect_exit(0).json();
    assert!(lost["write"].as_str().is_some_and(|line| line.ends_with("put \"lost\" \"late\"")));
}
