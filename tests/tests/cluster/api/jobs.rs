//! Jobs, and the other routes by which one node acts for the whole cluster or reads the archive.

use std::{fs, path::Path};

use mainstay_tests::{Client, Cluster, CommandLine, Signal, or_skip, until};
use serde_json::{Value, json};

use crate::{
    PROGRAM,
    cluster::{
        disaster_recovery::archive::{archived, wait_until_archived},
        security::users::enable_for_root_and_ann,
    },
};

const WAIT: &str = "wait_ms=50000";

/// Nodes with an encrypted archive and an audit log. Their first base is written.
async fn with_archive(count: usize) -> Cluster {
    let mut cluster = archived(count, |directory| format!("{}/archive", directory.display())).await;
    let key_file = format!("{}/archive.key", cluster.directory().display());
    let words = ["backup", "key", "new", &key_file, "--encrypted-only"];
    CommandLine::new(PROGRAM).run(&words).await.expect_exit(0);
    for at in 0..count {
        let audit_log = format!("--audit-log={}/audit-{at}", cluster.directory().display());
        cluster[at].plan.extra.extend([format!("--archive-key-file={key_file}"), audit_log]);
    }
    cluster.start_all();
    cluster.serves().await;
    wait_until_archived(&cluster).await;
    cluster
}

/// The status must be 200, or that of the state of a job.
async fn ask(client: &Client, method: &str, path: &str, body: &Value) -> Value {
    let request = client.request(method, path);
    let request = if body.is_null() { request } else { request.json(body) };
    let response = request.response().await;
    let status = match response.json()["state"].as_str().filter(|_state| method != "DELETE") {
        Some("running") => 202,
        Some("failed" | "cancelled") => 424,
        _ => 200,
    };
    response.expect_status(status).json()
}

/// Writes `count` keys below `app/`.
async fn fill(client: &Client, count: usize, value: &str) {
    let puts: Vec<_> = (0..count)
        .map(|number| json!({"put": {"key_text": format!("app/{number:05}"), "value_text": value}}))
        .collect();
    for batch in puts.chunks(100) {
        ask(client, "POST", "/v1/txn", &json!({"success": batch})).await;
    }
}

/// The values below `app/`, in the order of their keys.
async fn values(client: &Client) -> Vec<Value> {
    let page = ask(client, "GET", "/v1/kv?prefix=app/&limit=10000&text", &Value::Null).await;
    page["pairs"].as_array().expect("a list").iter().map(|it| it["value_text"].clone()).collect()
}

/// Archives and compacts the present state; returns the time of its last write.
async fn archive_and_compact(cluster: &Cluster) -> String {
    wait_until_archived(cluster).await;
    let client = cluster[0].client();
    let base = ask(client, "POST", "/v1/backup/base", &Value::Null).await;
    ask(client, "POST", "/v1/compact", &json!({"revision": base["revision"]})).await;
    let time = chrono::DateTime::from_timestamp_millis(base["time_ms"].as_i64().expect("a number"));
    time.expect("a time").to_rfc3339_opts(chrono::SecondsFormat::Millis, true)
}

fn damage_a_file_below(directory: &Path) {
    let entry = fs::read_dir(directory).expect("a directory").next().expect("is not empty");
    let path = entry.expect("can be listed").path();
    if path.is_dir() {
        return damage_a_file_below(&path);
    }
    let mut bytes = fs::read(&path).expect("reads");
    *bytes.last_mut().expect("is not empty") ^= 1;
    fs::write(&path, bytes).expect("writes");
}

#[tokio::test]
#[ignore = "second tier"]
async fn keys_go_back_to_a_time_as_a_dry_run_has_shown_and_later_writes_stay() {
    let cluster = with_archive(3).await;
    let (first, second) = (cluster[0].client(), cluster[1].client());
    // The keys fill several pages of the store and of the archive.
    fill(first, 2_500, "wanted").await;
    let time = archive_and_compact(&cluster).await;
    fill(first, 2_600, "mistake").await;
    ask(first, "DELETE", "/v1/kv?prefix=app/001", &Value::Null).await;
    archive_and_compact(&cluster).await;

    let path = format!("/v1/backup/restore-keys?{WAIT}&text");
    let mut request =
        json!({"prefixes_text": ["app/"], "exclude_text": ["app/00000"], "time": time});
    request["dry_run"] = true.into();
    let shown = ask(second, "POST", &path, &request).await;
    assert_eq!(
        (&shown["state"], &shown["dry_run"]),
        (&"succeeded".into(), &true.into()),
        "{shown}"
    );
    let plan = &shown["restore"];
    assert_eq!([&plan["to_write"], &plan["to_delete"], &plan["done"]], ["2499", "100", "0"]);
    assert_eq!(plan["changes"][0], json!({"key_text": "app/00001", "deletes": false}));
    assert!(values(first).await.iter().all(|value| value == "mistake"));

    first.put("app/00002", "later").response().await.expect_status(200);
    request["dry_run"] = false.into();
    request["compared_revision"] = plan["compared_revision"].clone();
    let started = ask(second, "POST", "/v1/backup/restore-keys?wait_ms=0", &request).await;
    let id = started["id"].as_str().expect("has an id");
    let done = ask(first, "GET", &format!("/v1/jobs/{id}?{WAIT}&text"), &Value::Null).await;
    assert_eq!((&done["state"], &done["node"]), (&"succeeded".into(), &"n2".into()), "{done}");
    assert_eq!(done["restore"]["skipped_text"], json!(["app/00002"]));
    let mut wanted = vec!["wanted"; 2_500];
    (wanted[0], wanted[2]) = ("mistake", "later");
    assert_eq!(values(first).await, wanted);

    let listed = ask(cluster[2].client(), "GET", "/v1/jobs", &Value::Null).await;
    assert_eq!([&listed["jobs"][0]["id"], &listed["jobs"][1]["id"]], [&done["id"], &shown["id"]]);
    until("the end of the job in the audit log", async || {
        let log = fs::read_to_string(cluster.directory().join("audit-1")).expect("reads");
        let lines =
            [format!("start job {id}: restore the keys with"), format!("end job {id}: succeeded")];
        lines.iter().all(|line| log.contains(line)).ok_or(log)
    })
    .await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_command_line_lets_a_node_read_an_archive_for_which_it_has_no_key() {
    let (commands, cluster) = (CommandLine::new(PROGRAM), with_archive(1).await);
    let client = cluster[0].client();
    fill(client, 30, "wanted").await;
    let time = archive_and_compact(&cluster).await;
    fill(client, 31, "mistake").await;
    let key_file = format!("--archive-key-file={}/archive.key", cluster.directory().display());
    let run = async |words: &[&str]| {
        commands.run(&[&["--endpoints", client.url()], words].concat()).await
    };
    let restore = ["restore-keys", "--prefix", "app/", "--time", &time];
    let dry_run = [&restore[..], &["--dry-run"]].concat();
    for words in [&["backup", "list"][..], &["backup", "lost-writes"], &dry_run] {
        let (through_node, direct) = (run(words).await, run(&[words, &[&key_file]].concat()).await);
        assert_eq!(through_node.expect_exit(0).stdout, direct.expect_exit(0).stdout);
        assert!(through_node.stderr.contains("a node of the cluster reads it"));
        assert!(!direct.stderr.contains("a node of the cluster"), "{}", direct.stderr);
    }
    let restored = run(&[&restore[..], &["--yes"]].concat()).await;
    assert!(
        restored.expect_exit(0).stdout.ends_with("31 keys were put back\n"),
        "{}",
        restored.stdout
    );
    assert_eq!(values(client).await, ["wanted"; 30]);

    assert!(run(&["backup", "verify"]).await.expect_exit(0).stdout.contains("all is well"));
    let chain = ask(client, "GET", "/v1/backup", &Value::Null).await["chain"].take();
    let chain = cluster.directory().join("archive").join(chain.as_str().expect("has a chain"));
    damage_a_file_below(&chain.join("bases"));
    assert!(run(&["backup", "verify"]).await.expect_exit(1).stdout.starts_with("problem\t"));
    let job = &ask(client, "GET", "/v1/jobs", &Value::Null).await["jobs"][0];
    assert_eq!(job["state"], "failed", "{job}");
}

/// The runbook has operators set the key file on a workstation, which rarely mounts the archive.
#[tokio::test]
#[ignore = "second tier"]
async fn a_node_reads_the_archive_for_a_machine_that_has_the_key_but_not_the_mount() {
    let (unshare, cluster) = (CommandLine::new("unshare"), with_archive(1).await);
    let client = cluster[0].client();
    fill(client, 1, "wanted").await;
    let time = archive_and_compact(&cluster).await;
    let directory = cluster.directory().display();
    let hiding = format!(r#"mount -t tmpfs none '{directory}/archive' && exec "$@""#);
    let unmounted = ["--mount", "sh", "-c", &hiding, "sh"];
    let tried = unshare.run(&[&unmounted[..], &["true"]].concat()).await;
    let can_hide = (tried.exit == 0).then_some(());
    let Some(()) = or_skip(can_hide.ok_or("hiding a directory needs root".to_owned())) else {
        return;
    };
    let key_file = format!("--archive-key-file={directory}/archive.key");
    let run = async |words: &[&str]| {
        let program = [PROGRAM, "--endpoints", client.url()];
        unshare.run(&[&unmounted[..], &program, words, &[&key_file]].concat()).await
    };

    let restore = ["restore-keys", "--prefix", "app/", "--time", &time, "--dry-run"];
    for words in [&["backup", "list"][..], &["backup", "lost-writes"], &restore] {
        let done = run(words).await;
        assert!(done.expect_exit(0).stderr.contains("a node of the cluster reads it"), "{words:?}");
    }
    let verified = run(&["backup", "verify"]).await;
    assert!(verified.expect_exit(1).stderr.contains("the key file was not checked"));
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_job_that_waits_for_a_paused_member_is_cancelled_through_another_node() {
    let mut cluster = Cluster::three(PROGRAM).await;
    let nothing = &Value::Null;
    let whole =
        ask(cluster[0].client(), "POST", &format!("/v1/cluster/scrub?{WAIT}"), nothing).await;
    assert_eq!(whole["state"], "succeeded", "{whole}");
    assert_eq!(whole["scrub"]["nodes"].as_object().map(|nodes| nodes.len()), Some(3));

    cluster[0].signal(Signal::Stop);
    let (owner, other) = (cluster[1].client().clone(), cluster[2].client().clone());
    let start = || owner.request("POST", "/v1/cluster/scrub?wait_ms=0");
    let id = start().key("once").response().await.json()["id"].take();
    assert_eq!(start().key("once").response().await.expect_status(202).json()["id"], id);
    start().response().await.expect_problem(409, "busy");
    let path = format!("/v1/jobs/{}", id.as_str().expect("has an id"));
    let running = ask(&other, "DELETE", &path, &json!({"dry_run": true})).await;
    assert_eq!(running["progress"]["stage"], "scrubbing the member n1", "{running}");
    assert_eq!(ask(&other, "DELETE", &path, nothing).await["state"], "cancelled");
    other.request("GET", &path).response().await.expect_problem(424, "job_failed");

    cluster[0].kill().await;
    let partial = ask(&owner, "POST", &format!("/v1/cluster/scrub?{WAIT}"), nothing).await;
    assert_eq!(partial["error"], "the member n1 was not verified", "{partial}");
    let stored =
        ask(&other, "PUT", "/v1/cluster/protection", &json!({"settings": {"client_rate": 4321}}))
            .await;
    assert!(
        stored["errors"]["n1"].is_string(),
        "it gets a stored setting when it returns: {stored}"
    );
    let change = json!({"settings": {"concurrency": 4000}});
    let refused = other.request("PUT", "/v1/cluster/protection").json(&change).response().await;
    assert_eq!(refused.expect_problem(503, "member_unreachable").took_effect, "yes");
    let limits = ask(&other, "GET", "/v1/cluster/protection", nothing).await;
    assert_eq!(limits["nodes"]["n2"]["settings"]["client_rate"], "4321");
    assert!(limits["errors"]["n1"].is_string(), "{limits}");
    until("a verdict that names the member", async || {
        let status = ask(&other, "GET", "/v1/status", nothing).await;
        let is_named = status["state"] == "member_down" && status["subject"] == "n1";
        (is_named && status["advice"].is_string()).ok_or(status.to_string())
    })
    .await;

    cluster[1].kill().await;
    other.request("GET", &path).response().await.expect_problem(503, "member_unreachable");
    cluster.start(1);
    other.request("GET", &path).until_available().await.expect_problem(404, "job_not_found");
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_node_asks_the_other_members_as_the_user_who_asked_it() {
    let cluster = Cluster::three(PROGRAM).await;
    enable_for_root_and_ann(cluster[0].client()).await;
    let scrub = cluster[1].client().request("POST", &format!("/v1/cluster/scrub?{WAIT}"));
    let authorization = format!("Basic {}", mainstay_tests::base64("root:top"));
    let job = scrub.header("authorization", &authorization).until_available().await.json();
    assert_eq!((&job["state"], &job["user"]), (&"succeeded".into(), &"root".into()), "{job}");
}

#[tokio::test]
#[ignore = "second tier"]
async fn plain_text_in_a_field_for_base64_fails_a_restore_of_keys_that_only_the_archive_has() {
    let cluster = with_archive(1).await;
    let client = cluster[0].client();
    fill(client, 3, "wanted").await;
    let time = archive_and_compact(&cluster).await;
    ask(client, "DELETE", "/v1/kv?prefix=app/", &Value::Null).await;
    let request = json!({"prefixes": ["app/"], "time": time});
    let job = ask(client, "POST", &format!("/v1/backup/restore-keys?{WAIT}"), &request).await;
    assert_eq!(job["state"], "failed", "{job}");
    assert!(job["error"].to_string().contains("prefixes_text"), "{job}");
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_verification_fails_if_the_newest_segment_is_gone() {
    let mut cluster = with_archive(3).await;
    let leader = cluster.leader().await;
    let [kept, other] = cluster.others(leader)[..] else { panic!("three nodes") };
    for value in ["first", "second"] {
        fill(cluster[leader].client(), 1, value).await;
        wait_until_archived(&cluster).await;
    }
    let newest = |backup: Value| backup["newest"]["revision"].clone();
    let revision = newest(ask(cluster[leader].client(), "GET", "/v1/backup", &Value::Null).await);
    until("the follower to know the newest segment", async || {
        let known = newest(ask(cluster[kept].client(), "GET", "/v1/backup", &Value::Null).await);
        if known == revision { Ok(()) } else { Err(known.to_string()) }
    })
    .await;
    // A leader would close the gap with a new base.
    cluster[other].kill().await;
    cluster[leader].kill().await;
    let client = cluster[kept].client();
    let chain = ask(client, "GET", "/v1/backup", &Value::Null).await["chain"].take();
    let chain = cluster.directory().join("archive").join(chain.as_str().expect("has a chain"));
    let segments = fs::read_dir(chain.join("segments/00000000")).expect("a directory");
    let last = segments.map(|entry| entry.expect("can be listed").path()).max();
    fs::remove_file(last.expect("there are segments")).expect("is removed");

    until("a verification that fails", async || {
        let job = ask(client, "POST", &format!("/v1/backup/verify?{WAIT}"), &Value::Null).await;
        let is_noticed = job["error"].to_string().contains("no point that can be restored");
        if is_noticed { Ok(()) } else { Err(job.to_string()) }
    })
    .await;
}

#[tokio::test]
async fn a_failed_job_is_an_error_at_every_node_and_its_retry_does_not_start_it_again() {
    let cluster = with_archive(2).await;
    let request = json!({"prefixes_text": ["app/"], "time": "3d ago"});
    let path = format!("/v1/backup/restore-keys?{WAIT}");
    let start = || cluster[0].client().post(&path, &request).key("once").response();
    let failed = start().await;
    assert_eq!(failed.expect_problem(424, "job_failed").took_effect, "no");
    let job = failed.json();
    assert_eq!((&job["state"], &start().await.json()["id"]), (&json!("failed"), &job["id"]));
    let path = format!("/v1/jobs/{}", job["id"].as_str().expect("has an id"));
    for client in cluster.clients() {
        assert_eq!(ask(&client, "GET", &path, &Value::Null).await, job);
    }
}
